"""Formats rehearsals, cluster records and past recoveries as short lines, the most important first."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby
from typing import Any

_BLOCKER_HEADINGS = {
    "prevents": "Recovery is blocked by:",
    "delays": "Recovery would be delayed by:",
    "endangers": "Recovery could fail because:",
}


def _address(key: Any) -> str:
    return f"{key['Hostname']}:{key['Port']}"


def clusters(response: Any) -> Iterator[str]:
    """Yield one line per cluster, marked with "!" if the cluster would not be recovered."""
    for cluster in response:
        mark = "!" if cluster["IsHeldBack"] or not cluster["SuccessorKey"]["Port"] else " "
        yield f"{mark} {_cluster_label(cluster)}: {cluster['Summary']}"


def rehearsal(response: Any) -> Iterator[str]:
    state = "its master is unreachable" if response["IsMasterDead"] else "if its master died now"
    yield f"{_cluster_label(response)}: {state}"
    yield f"  {response['Summary']}"
    yield ""
    yield from _blocker_lines(response["HeldBackBy"])
    yield from candidates(response["Candidates"])
    yield from lost_replica_lines(response["LostReplicas"])
    if response["Steps"]:
        yield f"Steps after {response['Analysis']} (steps with the same number run in parallel):"
        yield from steps(response["Steps"])
    yield from (f"Note: {note}" for note in response["Notes"])
    yield from _failure_scenario_lines(response.get("Survival", []))


def _failure_scenario_lines(losses: list[Any]) -> Iterator[str]:
    if losses:
        yield from ("", "Failure scenarios for this cluster:")
    for loss in losses:
        name = loss["Lost"] if loss["Kind"] == "server" else f"data center {loss['Lost']}"
        outcome = "needs a human" if loss["Outcome"] == "needs-human" else loss["Outcome"].replace("-", " ")
        yield f"  loss of {name}: {outcome}" + (f" ({loss['Detail']})" if loss["Detail"] else "")
        if loss["Fix"]:
            yield f"    fix: {loss['Fix']}"


def _cluster_label(cluster: Any) -> str:
    name, alias = cluster["ClusterName"], cluster["ClusterAlias"]
    return name if alias in ("", name) else f"{alias} ({name})"


def _blocker_lines(blockers: list[Any]) -> Iterator[str]:
    if not blockers:
        yield "Nothing would hold the recovery back."
        yield ""
    for effect, group in groupby(blockers, key=lambda blocker: str(blocker["Effect"])):
        yield _BLOCKER_HEADINGS[effect]
        for blocker in group:
            left = f" ({duration(blocker['SecondsLeft'])} left)" if blocker["SecondsLeft"] else ""
            yield f"  - {blocker['Message']}{left}"
            if blocker["Fix"]:
                yield f"    {blocker['Fix']}"
        yield ""


def candidates(ranking: list[Any]) -> Iterator[str]:
    if ranking:
        yield "Replicas, best candidate first:"
    for row in ranking:
        verdict = "may be promoted" if row["MayBePromoted"] else "may not be promoted"
        yield f"{row['Rank']:>3}. {_address(row['InstanceKey'])} {verdict}: {'; '.join(row['Reasons'])}"
    if ranking:
        yield ""


def lost_replica_lines(replicas: list[Any], which: str = "that would be lost") -> Iterator[str]:
    if replicas:
        yield f"Replicas {which}:"
        yield from (f"  - {_address(replica['InstanceKey'])}: {replica['Reason']}" for replica in replicas)
        yield ""


def steps(planned: list[Any]) -> Iterator[str]:
    for step in planned:
        yield f"{step['Stage']:>3}. {_address(step['InstanceKey'])}: {step['Description']}"


def cluster_record(response: Any) -> Iterator[str]:
    if not response["MasterKey"]["Port"]:
        yield f"{_cluster_label(response)}: nothing is recorded yet, because its master has not been polled"
        return
    writes = "never seen writable" if response["Writes"] == "never" else f"last seen {response['Writes']}"
    kind = "" if response["Kind"] == "asynchronous" else f" ({response['Kind']})"
    yield f"{_cluster_label(response)}{kind}"
    yield f"Master: {_address(response['MasterKey'])}, {writes}"
    yield f"  had:      {response['GtidSet'] or 'no GTIDs'}"
    yield f"  required: {response['RequiredGtids'] or 'no GTIDs'}"
    yield "Other members:" if response["Members"] else "It has no other members."
    for member in response["Members"]:
        extra = f"; extra transactions {member['ExtraGtids']}" if member["ExtraGtids"] else ""
        yield f"  {_address(member['InstanceKey'])} {member['Summary']}{extra}"
    yield "Differences from the record:" if response["Differences"] else "Nothing differs from the record."
    yield from (f"  - {difference['Message']}" for difference in response["Differences"])
    if response["Objections"]:
        yield "The write gate objects to making the master writable:"
    for objection in response["Objections"]:
        yield f"  - {objection['Message']}"
        if objection["Fix"]:
            yield f"    {objection['Fix']}"


def explanation(response: Any) -> Iterator[str]:
    """Yield the report of a recovery: its outcome, its decisions, and the timing of each step."""
    yield from _outcome_lines(response)
    for decision in response["Decisions"]:
        yield from _decision_lines(decision)
    if response["Steps"]:
        yield "Steps (start offset, duration):"
    for step in response["Steps"]:
        times = f"{step['BeganAfterSeconds']:8.3f} s {step['TookSeconds']:7.3f} s"
        yield f"{times}  {_address(step['InstanceKey'])}: {step['Description']}"
        yield from (f"{'':21}  {text}" for text in step["Saw"])
        if step["Error"]:
            yield f"{'':21}  FAILED: {step['Error']}"
    if not response["RecordedBy"]:
        yield "No decision was recorded: the recovery is running, was interrupted, or ran on an old release."
        yield from (f"  {message}" for message in response["Messages"])


def replay(response: Any) -> Iterator[str]:
    """Yield the server states behind each decision, and whether the running version decides the same."""
    yield from _outcome_lines(response)
    if not response["Decisions"]:
        yield "No decision was recorded, so there is nothing to replay."
    for decision in response["Decisions"]:
        yield "Server states at the time of the decision:"
        for server in decision["Servers"]:
            why = f" ({server['Reason']})" if server["Reason"] else ""
            yield f"  {_address(server['InstanceKey'])} {server['State']}{why}"
            yield f"    executed {_collapse_whitespace(server['Executed'])}"
            if server["Retrieved"]:
                yield f"    retrieved {_collapse_whitespace(server['Retrieved'])}"
        yield ""
        yield from _decision_lines(decision)
        differs = decision["ReplayDiffers"]
        yield f"Replay: DIFFERENT: {differs}" if differs else "Replay: same decision, same steps."


def _collapse_whitespace(text: str) -> str:
    return " ".join(text.split())


def _outcome_lines(response: Any) -> Iterator[str]:
    yield f"{response['Analysis']} of {_address(response['FailedKey'])} in {_cluster_label(response)}"
    yield f"  from {response['StartTimestamp']} to {response['EndTimestamp'] or '(still running)'}"
    if response["IsSuccessful"]:
        yield f"  {_address(response['SuccessorKey'])} was promoted"
    elif response["EndTimestamp"]:
        yield "  no server was promoted"
    timeline = response.get("Timeline")
    if timeline and response["SuccessorKey"]["Port"]:
        outage = timeline["NoWritesMs"]
        yield f"  No writes for: {'unknown' if outage is None else f'{outage / 1000:.3f} s'}"
        yield f"  Lost: {timeline['Lost'].lower()}"
    yield from (f"  ! {error}" for error in response["Errors"])
    yield ""


def _decision_lines(decision: Any) -> Iterator[str]:
    loss = decision["AtLeastTransactionsLost"]
    if decision["Refusal"]:
        yield f"Decision: {decision['Refusal']}"
    else:
        yield f"Decision: promote {_address(decision['SuccessorKey'])}"
    if loss:
        yield f"The master was last seen with {loss} more {'transactions' if loss > 1 else 'transaction'}"
    yield from (f"Note: {note}" for note in decision["Notes"])
    yield ""
    yield from candidates(decision["Candidates"])
    yield from lost_replica_lines(decision["LostReplicas"], "that were lost")


def duration(seconds: int) -> str:
    """Format a duration in its two largest units, such as ``1 h 12 min``."""
    minutes, hours = seconds // 60, seconds // 3600
    if hours:
        return f"{hours} h {minutes % 60} min"
    return f"{minutes} min {seconds % 60} s" if minutes else f"{seconds} s"
