"""Follows an operation to its end. Its record is in the store, so this outlasts a change of leader."""

from __future__ import annotations

import re
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any
from urllib.parse import quote

from api.cli.client.endpoint import find_api
from api.cli.client.http import Api, NoSuchRouteError, UnknownOutcomeError
from api.cli.client.options import ClientError, Options
from api.cli.client.printers import key_text
from services.model.escaping import one_line

_POLL_SECONDS = 0.5
_OUTAGE_SECONDS = 60.0
"""How long no node may answer before the client gives up. The operation continues all the same."""
_TAKEOVER_SECONDS = 600.0
_RECORD_SECONDS = 5.0
"""A takeover that has begun is in every node's store within this time."""
_CLOCK_SECONDS = 2  # the resolution of an operation's age, and the difference between the nodes' clocks
_ELECTION_SECONDS = 30.0
_UNFINISHED = ("unconfirmed", "still-running")
_PERCENT = re.compile(r"([0-9]+)% of")
_BAR_CHARACTERS = 24


class Follower:
    """Reads from any node that answers. ``say`` prints a remark to the standard error."""

    def __init__(self, options: Options, say: Callable[[str], None]) -> None:
        self._options, self._say = options, say

    def take_over(self, send: Callable[[], Any], name: str, hint: str) -> Any:
        """Send a takeover, and return its response. If it is interrupted, return how it ended instead."""
        sent_at = time.monotonic()
        try:
            response = send()
        except UnknownOutcomeError as error:
            response = {"Code": "ERROR", "Message": str(error), "ErrorCode": "unconfirmed"}
        if not isinstance(response, dict) or response.get("ErrorCode") not in _UNFINISHED:
            return response
        with suppress(ClientError, NoSuchRouteError, KeyError, TypeError):
            if (begun := self._find_takeover(name, hint, sent_at)) is not None:
                self._say(f"{response['Message']}; waiting for the outcome")
                *_, ended = self._states(begun["UID"], time.monotonic() + _TAKEOVER_SECONDS)
                return self._takeover_response(ended) if ended["State"] != "running" else response
        return response

    def _find_takeover(self, name: str, hint: str, sent_at: float) -> Any:
        cluster = self._read(f"cluster-info/{quote(hint, safe=':')}") if "/" not in hint else {}
        deadline = time.monotonic() + _RECORD_SECONDS
        while time.monotonic() < deadline:
            for entry in self._read("operations"):
                names = entry["ClusterAlias"], entry["ClusterName"], key_text(entry["SuccessorKey"])
                is_same = hint in names or cluster.get("ClusterName") in names
                is_new = entry["AgeSeconds"] <= time.monotonic() - sent_at + _CLOCK_SECONDS
                if entry["Name"] == name and is_same and is_new:
                    return entry
            time.sleep(_POLL_SECONDS)
        return None

    def _takeover_response(self, ended: Any) -> Any:
        old, errors = key_text(ended["InstanceKey"]), "; ".join(ended["Errors"])
        if ended["State"] != "done":
            return {"Code": "ERROR", "Message": f"the takeover from {old} has failed: {errors}"}
        self._say(f"the takeover was completed: {key_text(ended['SuccessorKey'])} replaced {old}")
        return {"Code": "OK", "Message": errors and f"warning: {errors}", "Details": ended}

    def await_rebuild(self, uid: str) -> list[str]:
        """Show the progress of a rebuild or a rewind, and return its result. Raises ClientError."""
        is_terminal, shown = sys.stderr.isatty(), ""
        try:
            for state in self._states(uid, float("inf")):  # the node ends it after RebuildTimeoutSeconds
                if (line := _progress_line(state)) != shown and is_terminal:
                    sys.stderr.write(f"\r{one_line(line)[: shutil.get_terminal_size().columns - 1]}\x1b[K")
                    sys.stderr.flush()
                elif line != shown:
                    self._say(line)
                shown = line
        except (ClientError, KeyboardInterrupt) as error:
            why = str(error) or "interrupted"
            raise ClientError(
                f"{why}; the operation continues: orchestray -c operation --uid {uid}"
            ) from None
        finally:
            if is_terminal:
                sys.stderr.write("\n")
        server, errors = key_text(state["InstanceKey"]), "; ".join(state["Errors"])
        if state["State"] != "done":
            raise ClientError(f"the {state['Name']} of {server} has failed: {errors}")
        if errors:
            self._say(f"warning: {errors}")
        return [f"{server} was {'rewound' if state['Name'] == 'rewind' else 'rebuilt'}, and replicates"]

    def _states(self, uid: str, deadline: float) -> Iterator[Any]:
        while True:
            yield (state := self._read(f"operations/{quote(uid, safe=':')}"))
            if state["State"] != "running" or time.monotonic() > deadline:
                return
            time.sleep(_POLL_SECONDS)

    def _read(self, path: str) -> Any:
        options, deadline = self._options, time.monotonic() + _OUTAGE_SECONDS
        while True:
            try:
                api = find_api(options, changes=False)
                reply = api.get(path, may_be_missing=True)
                if isinstance(reply, dict) and reply.get("Code") == "ERROR":
                    raise ClientError(str(reply.get("Message")))  # noqa: TRY301
            except ClientError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(_POLL_SECONDS)
            else:
                return reply


def _progress_line(operation: Any) -> str:
    """Return a bar and the current step. The copy, which takes nearly all the time, gets most of the bar."""
    steps = operation["Steps"]
    current = next((step for step in steps if step["State"] != "done"), None)
    if operation["State"] == "done" or current is None:
        share, text = float(bool(steps) or operation["State"] == "done"), operation["State"]
    else:
        copied = _PERCENT.search(current["Message"])
        weights = [4 * len(steps) if step["Kind"] == "copy-data" else 1 for step in steps]
        at = steps.index(current)
        share = (sum(weights[:at]) + weights[at] * (int(copied[1]) / 100 if copied else 0)) / sum(weights)
        text = current["Message"]
    return f"[{'#' * int(share * _BAR_CHARACTERS):<{_BAR_CHARACTERS}}] {share:4.0%} {text}"


def send_to_leader(api: Api, path: str, *, is_idempotent: bool) -> Any:
    """Send a change, and repeat it while an election is in its way. Raises ClientError."""
    codes = ("not-leader", "unconfirmed") if is_idempotent else ("not-leader",)
    deadline = time.monotonic() + _ELECTION_SECONDS
    while True:
        reply = api.get(path, changes=True)
        if not isinstance(reply, dict) or reply.get("ErrorCode") not in codes or time.monotonic() > deadline:
            return reply
        time.sleep(_POLL_SECONDS)
