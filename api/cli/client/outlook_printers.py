"""Printers of what a recovery would do, or did: short lines, the most important first."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import groupby
from typing import Any

__all__ = ["clusters", "explanation", "rehearsal", "replay"]

_HELD_BACK = {
    "prevents": "No recovery would begin, until this is removed:",
    "delays": "It would be delayed:",
    "endangers": "It could fail:",
}


def _key(key: Any) -> str:
    return f"{key['Hostname']}:{key['Port']}"


def clusters(response: Any) -> Iterator[str]:
    """A line for each cluster; a mark before those that would not be recovered."""
    for one in response:
        mark = "!" if one["IsHeldBack"] or not one["SuccessorKey"]["Port"] else " "
        yield f"{mark} {_named(one)}: {one['Summary']}"


def rehearsal(response: Any) -> Iterator[str]:
    state = "its master is unreachable" if response["IsMasterDead"] else "if its master died now"
    yield f"{_named(response)}: {state}"
    yield f"  {response['Summary']}"
    yield ""
    yield from _hindrances(response["HeldBackBy"])
    yield from candidates(response["Candidates"])
    yield from lost(response["LostReplicas"])
    if response["Steps"]:
        yield f"Steps after {response['Analysis']} (steps with the same number run in parallel):"
        yield from steps(response["Steps"])
    yield from (f"Note: {note}" for note in response["Notes"])
    yield from _survival(response.get("Survival", []))


def _survival(losses: list[Any]) -> Iterator[str]:
    if losses:
        yield from ("", "What this cluster would survive:")
    for one in losses:
        name = one["Lost"] if one["Kind"] == "server" else f"data centre {one['Lost']}"
        outcome = "needs a human" if one["Outcome"] == "needs-human" else one["Outcome"].replace("-", " ")
        yield f"  loss of {name}: {outcome}" + (f" ({one['Detail']})" if one["Detail"] else "")
        if one["Fix"]:
            yield f"    fix: {one['Fix']}"


def _named(cluster: Any) -> str:
    name, alias = cluster["ClusterName"], cluster["ClusterAlias"]
    return name if alias in ("", name) else f"{alias} ({name})"


def _hindrances(found: list[Any]) -> Iterator[str]:
    if not found:
        yield "Nothing would hold the recovery back."
        yield ""
    for effect, of_effect in groupby(found, key=lambda one: str(one["Effect"])):
        yield _HELD_BACK[effect]
        for one in of_effect:
            left = f" ({duration(one['SecondsLeft'])} left)" if one["SecondsLeft"] else ""
            yield f"  - {one['Message']}{left}"
            if one["Fix"]:
                yield f"    {one['Fix']}"
        yield ""


def candidates(ranking: list[Any]) -> Iterator[str]:
    if ranking:
        yield "Replicas, the best first:"
    for one in ranking:
        verdict = "may be promoted" if one["MayBePromoted"] else "may not be promoted"
        yield f"{one['Rank']:>3}. {_key(one['InstanceKey'])} {verdict}: {'; '.join(one['Reasons'])}"
    if ranking:
        yield ""


def lost(replicas: list[Any], which: str = "that would be lost") -> Iterator[str]:
    if replicas:
        yield f"Replicas {which}:"
        yield from (f"  - {_key(one['InstanceKey'])}: {one['Reason']}" for one in replicas)
        yield ""


def steps(planned: list[Any]) -> Iterator[str]:
    for step in planned:
        yield f"{step['Stage']:>3}. {_key(step['InstanceKey'])}: {step['Description']}"


def explanation(response: Any) -> Iterator[str]:
    """Of a recovery: how it ended, why so, and where its time went."""
    yield from _ending(response)
    for decision in response["Decisions"]:
        yield from _decision(decision)
    if response["Steps"]:
        yield "Steps (began after, took):"
    for step in response["Steps"]:
        times = f"{step['BeganAfterSeconds']:8.3f} s {step['TookSeconds']:7.3f} s"
        yield f"{times}  {_key(step['InstanceKey'])}: {step['Description']}"
        yield from (f"{'':21}  {text}" for text in step["Saw"])
        if step["Error"]:
            yield f"{'':21}  FAILED: {step['Error']}"
    if not response["RecordedBy"]:
        yield "There is no record of the decision: it runs, was interrupted, or is of an earlier version."
        yield from (f"  {message}" for message in response["Messages"])


def replay(response: Any) -> Iterator[str]:
    """The servers on which a recovery decided, and whether this program decides in the same way."""
    yield from _ending(response)
    if not response["Decisions"]:
        yield "Nothing was recorded on which it could be decided again."
    for decision in response["Decisions"]:
        yield "Servers when it decided:"
        for server in decision["Servers"]:
            why = f" ({server['Reason']})" if server["Reason"] else ""
            yield f"  {_key(server['InstanceKey'])} {server['State']}{why}"
            yield f"    executed {_on_one_line(server['Executed'])}"
            if server["Retrieved"]:
                yield f"    retrieved {_on_one_line(server['Retrieved'])}"
        yield ""
        yield from _decision(decision)
        differs = decision["ReplayDiffers"]
        yield f"Decided again: DIFFERENT: {differs}" if differs else "Decided again: the same, step by step."


def _on_one_line(text: str) -> str:
    return " ".join(text.split())


def _ending(response: Any) -> Iterator[str]:
    yield f"{response['Analysis']} of {_key(response['FailedKey'])} in {_named(response)}"
    yield f"  from {response['StartTimestamp']} to {response['EndTimestamp'] or '(it runs)'}"
    if response["IsSuccessful"]:
        yield f"  {_key(response['SuccessorKey'])} was promoted"
    elif response["EndTimestamp"]:
        yield "  no server was promoted"
    timeline = response.get("Timeline")
    if timeline and response["SuccessorKey"]["Port"]:
        outage = timeline["NoWritesMs"]
        yield f"  No writes for: {'unknown' if outage is None else f'{outage / 1000:.3f} s'}"
        yield f"  Lost: {timeline['Lost'].lower()}"
    yield from (f"  ! {error}" for error in response["Errors"])
    yield ""


def _decision(decision: Any) -> Iterator[str]:
    loss = decision["AtLeastTransactionsLost"]
    if decision["Refusal"]:
        yield f"Decided: {decision['Refusal']}"
    else:
        yield f"Decided: promote {_key(decision['SuccessorKey'])}"
    if loss:
        yield f"The master was last seen with {loss} more {'transactions' if loss > 1 else 'transaction'}"
    yield from (f"Note: {note}" for note in decision["Notes"])
    yield ""
    yield from candidates(decision["Candidates"])
    yield from lost(decision["LostReplicas"], "that were lost")


def duration(seconds: int) -> str:
    """In the two largest units: ``1 h 12 min``."""
    minutes, hours = seconds // 60, seconds // 3600
    if hours:
        return f"{hours} h {minutes % 60} min"
    return f"{minutes} min {seconds % 60} s" if minutes else f"{seconds} s"
