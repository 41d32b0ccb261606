"""A rolling restart's access to its cluster, through whichever node leads at the moment."""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, TextIO
from urllib.parse import quote

from api.cli.client.endpoint import find_api
from api.cli.client.following import Follower, send_to_leader
from api.cli.client.http import Api, NoSuchRouteError
from api.cli.client.options import ClientError, Options
from api.cli.client.printers import key_text
from services.model.escaping import one_line

STOPPING = " (stopping)"
"""Ends the reason of a downtime while it announces a stop."""
_TAKEOVER = "graceful-master-takeover-auto"


def say(text: str, stream: TextIO | None = None) -> None:
    """Print a line. A closed terminal or pipe must not end the job between a restart and its repair."""
    with suppress(OSError):
        print(one_line(text), file=stream or sys.stdout, flush=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class Server:
    """A server as ``api.wire.restart_plans`` describes it."""

    host: str
    port: int
    action: str
    note: str
    refusal: str
    obstacle: str
    downtime_reason: str
    """The reason without the announcement of a stop."""
    would_pause_writes: bool
    shares_host: bool
    started_at: int
    is_reachable: bool
    is_down: bool
    is_deposed: bool
    is_read_only: bool
    source: str
    replication: str
    error: str
    lag_seconds: int | None
    position: list[int]
    applied: list[int]
    is_current: bool
    is_semi_sync_source: bool
    is_semi_sync_replica: bool
    acknowledges: bool
    serves_reads: bool
    has_errant_transactions: bool
    runs_events: bool
    is_mariadb: bool
    commit_wait_seconds: int

    @classmethod
    def of(cls, turn: Any) -> Server:
        named = {"host": turn["InstanceKey"]["Hostname"], "port": turn["InstanceKey"]["Port"]}
        named["source"] = key_text(turn["SourceKey"])
        named["downtime_reason"] = turn["DowntimeReason"].removesuffix(STOPPING)
        others = (name for name in cls.__dataclass_fields__ if name not in named)
        return cls(**named, **{name: turn[name.title().replace("_", "")] for name in others})

    @property
    def name(self) -> str:
        return f"{self.host}:{self.port}"

    @property
    def path(self) -> str:
        return f"{quote(self.host, safe=':')}/{self.port}"


class State:
    """One reply of the route ``rolling-restart``."""

    def __init__(self, reply: Any) -> None:
        self.servers = {server.name: server for server in map(Server.of, reply["Servers"])}
        self.master = self.servers[key_text(reply["MasterKey"])]
        self.former_master = key_text(reply["FormerMasterKey"])
        self.is_former_master_banned: bool = reply["IsFormerMasterBanned"]
        self.alias: str = reply["ClusterAlias"]
        self.now: str = reply["Now"]
        self.is_managed: bool = reply["IsManaged"]
        self.max_lag_seconds: int = reply["MaxLagSeconds"]
        self.refusal: str = reply["Refusal"]
        self.notes: list[str] = reply["Notes"]
        self.writable_start: str = reply["WritableStart"]
        self.memory_effect: str = reply["MemoryEffect"]
        self.sees_all_tables: bool = reply["SeesAllTables"]

    def keep_running(self, names: Iterable[str]) -> None:
        self.servers |= {name: replace(self.servers[name], action="keep", refusal="") for name in names}
        self.master = self.servers[self.master.name]

    def server(self, name: str) -> Server:
        if name not in self.servers:
            raise ClientError(f"{name} is no longer in the cluster")
        return self.servers[name]

    @property
    def acknowledging_count(self) -> int:
        return sum(peer.acknowledges for peer in self.servers.values() if peer.source == self.master.name)


class ClusterApi:
    """Its methods raise ClientError."""

    def __init__(self, options: Options, hint: str, since: str, only: Collection[str] | None = None) -> None:
        """``only`` names the servers to restart, if the others are to keep running."""
        self._only = only
        self.since, self.owner = since, options.owner or "rolling-restart"
        self._options, self._hint = options, hint

    def read(self, *, checks_start: bool = False) -> State:
        """Return the state after a fresh poll of each server."""
        if "/" in self._hint:  # an alias such as eu/shop cannot be a path segment
            clusters = self._api(changes=False).get("clusters-info")
            names = (row["ClusterName"] for row in clusters if row["ClusterAlias"] == self._hint)
            self._hint = next(names, self._hint.replace("/", ":"))
        path = f"v2/clusters/{quote(self._hint, safe=':')}/rolling-restart?since={self.since}"
        if checks_start:
            path += "&start=true"
        try:
            state = State(_accepted(self._api(changes=False).get(path, may_be_missing=True)))
        except NoSuchRouteError, KeyError, TypeError:
            raise ClientError("the node does not plan rolling restarts: check -U, or upgrade it") from None
        if self._only is not None:
            state.keep_running(state.servers.keys() - self._only)
        self._hint = state.master.name  # a cluster's name, and its default alias, change with its master
        return state

    def change(self, path: str) -> Any:
        return _accepted(send_to_leader(self._api(), path, is_idempotent=True))

    def await_readers(self, server: Server) -> int:
        return int(_accepted(self._api(changes=False).get(f"await-readers/{server.path}"))["Details"])

    def plan_takeover(self, master: Server) -> Any:
        return self.change(f"{_TAKEOVER}/{master.path}?dry-run=true")["Details"]

    def take_over(self, master: Server, successor: Server | None) -> tuple[str, str, int, float]:
        """Replace the master. Return its successor, any warning, the clients left behind, and the pause."""
        path, api = f"{_TAKEOVER}/{master.path}{f'/{successor.path}' if successor else ''}", self._api()
        reply = Follower(self._options, say).take_over(
            lambda: send_to_leader(api, path, is_idempotent=False), _TAKEOVER, master.name
        )
        warning = str(_accepted(reply)["Message"]).partition("warning: ")[2]
        details = reply["Details"]
        paused_ms = 0.0
        with suppress(ClientError):
            paused_ms = _accepted(api.get(f"v2/recoveries/{details['UID']}"))["Timeline"]["NoWritesMs"] or 0.0
        return (
            key_text(details["SuccessorKey"]),
            warning,
            details.get("OldMasterClients", 0),
            paused_ms / 1000,
        )

    def _api(self, *, changes: bool = True) -> Api:
        options = self._options
        return find_api(options, changes=changes)


def _accepted(reply: Any) -> Any:
    if isinstance(reply, dict) and reply.get("Code") == "ERROR":
        raise ClientError(str(reply.get("Message")))
    return reply
