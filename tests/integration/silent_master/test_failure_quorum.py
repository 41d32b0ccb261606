"""The failure quorum on a real server: one raft member's check, and how the leader combines all checks."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from services.analysis import AnalysisPolicy, Opinion, ReplicationAnalysis, analyze
from services.changes.cluster_view import ClusterView
from services.config import Settings, settings_for_demo
from services.host.ports import free_port
from services.model.instance import CheckOutcome, Instance, ThreadState
from services.model.keys import InstanceKey
from services.model.topology.tree import TreePolicy, derive
from services.mysql.connection import Connection, Login
from services.recovery.silent_master.member_views import FailureQuorum
from services.recovery.silent_master.own_view import check_master, handle_quorum_query
from services.sandbox.binaries import Mysqld
from tests.support.hosts.promises import check_speed
from tests.support.mysql.faulty_ports import Proxy
from tests.support.mysql.servers import Stage, StandaloneServer
from tests.support.waiting import wait_until_async

pytestmark = pytest.mark.long

CHECK_SECONDS, ASK_SECONDS = 0.3, 0.5
SLACK = 0.4


@pytest.fixture(autouse=True)
def long_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep a busy machine from making a server look dead. Tests of the timeouts undo this."""
    for name in ("_ASK_SECONDS", "_ASK_SECONDS_MAX", "_FRESH_SECONDS"):
        monkeypatch.setattr(f"services.recovery.silent_master.member_views.{name}", 30.0)


@pytest.fixture(scope="module")
def server(mysqld: Mysqld) -> Iterator[StandaloneServer]:
    stage = Stage(mysqld)
    yield stage.server()
    stage.clear()


@pytest.fixture
def login(server: StandaloneServer) -> Login:
    return Login(server.user, server.password)


def unused_address() -> InstanceKey:
    """Return an address on which nothing listens."""
    return InstanceKey("127.0.0.1", free_port())


# One member's check


async def test_a_server_that_responds_is_alive_even_if_it_denies_the_login(
    server: StandaloneServer, login: Login
) -> None:
    assert (await check_master(server.key, [], login, 20)).opinion is Opinion.ALIVE
    denied = await check_master(server.key, [], Login(server.user, "not the password"), 20)
    assert (denied.outcome, denied.opinion) == (CheckOutcome.DENIED, Opinion.ALIVE)


async def test_a_member_that_reaches_a_replica_but_not_the_master_reports_it_dead(
    server: StandaloneServer, login: Login
) -> None:
    sight = await check_master(unused_address(), [unused_address(), server.key], login, 20)
    assert (sight.outcome, sight.reached, sight.dialled) == (CheckOutcome.REFUSED, 1, 2)
    assert sight.opinion is Opinion.DEAD


async def test_a_member_that_reaches_no_server_reports_itself_blind(login: Login) -> None:
    assert (
        await check_master(unused_address(), [unused_address(), unused_address()], login, 20)
    ).opinion is Opinion.BLIND


async def test_a_hung_server_is_reported_dead_within_the_timeout(
    server: StandaloneServer, login: Login
) -> None:
    server.pause()
    try:
        began = time.monotonic()
        sight = await check_master(server.key, [], login, CHECK_SECONDS)
        check_speed(time.monotonic() - began, CHECK_SECONDS + SLACK)
    finally:
        server.resume()
    assert sight.outcome.is_timeout
    assert sight.opinion is Opinion.DEAD


@pytest.mark.parametrize("question", [b"", b"[]", b"{}", b'{"ask": "look"}', b'{"ask": "something newer"}'])
async def test_a_malformed_quorum_query_is_rejected(login: Login, question: bytes) -> None:
    with pytest.raises((ValueError, KeyError)):
        await handle_quorum_query(login, question)


# The quorum of all members


class QuorumMembers:
    """Three raft members, each with its own route to the master. This node is a, and uses a proxy."""

    def __init__(self, server: StandaloneServer, proxy: Proxy, login: Login, folder: Path) -> None:
        self.folder = folder
        self.master, self.replica, self.login = proxy.key, InstanceKey("127.0.0.1", 1), login
        self.routes: dict[str, InstanceKey | None] = {"b": server.key, "c": server.key}
        self.disputes_reported: list[tuple[str, ...]] = []
        self.query_count = 0
        self.quorum_enabled, self.delay = True, 0.0
        self.views = FailureQuorum(
            lambda: frozenset("abc"),
            "a",
            self._ask,
            self._settings,
            lambda _, facts: self.disputes_reported.append(facts),
        )

    def _settings(self) -> Settings:
        overrides = {
            "MySQLTopologyUser": self.login.user,
            "MySQLTopologyPassword": self.login.password,
            "RaftQuorumOfEyes": self.quorum_enabled,
        }
        return settings_for_demo(self.folder / "none.db", overrides=overrides).settings

    async def _ask(self, question: bytes, seconds: float, heard: Callable[[str, bytes], bool]) -> None:
        """Stand in for ``RaftNode.ask``: b and c each check the address in ``routes``."""
        self.query_count += 1
        there = f'"{self.master.hostname}", {self.master.port}'.encode()
        enough = asyncio.Event()

        async def answer(member: str, route: InstanceKey | None) -> None:
            if route is None:
                await asyncio.sleep(seconds)  # the member does not respond in time
                return
            await asyncio.sleep(self.delay)
            own = question.replace(there, f'"{route.hostname}", {route.port}'.encode())
            if heard(member, await handle_quorum_query(self.login, own)):
                enough.set()

        answers = asyncio.gather(*(answer(*item) for item in self.routes.items()))
        first = [asyncio.ensure_future(enough.wait()), answers]
        await asyncio.wait(first, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        for future in first:
            future.cancel()
        await asyncio.gather(*first, return_exceptions=True)

    def view(self, outcome: CheckOutcome = CheckOutcome.REFUSED) -> ClusterView:
        """Return a's view of the failing master. It lists no replica, so that no member reports blind."""
        now = time.monotonic()
        master = Instance(key=self.master, last_check_outcome=outcome, checked_at=now - 0.1, seen_at=now - 1)
        replica = Instance(
            key=self.replica,
            master_key=self.master,
            using_oracle_gtid=True,
            receiver_state=ThreadState.OTHER,
            last_io_errno=2003,
            last_check_outcome=CheckOutcome.OK,
            checked_at=now,
            seen_at=now,
        )
        topology = derive([master, replica], (), TreePolicy(), now)
        cluster = topology.cluster_of(self.master)
        assert cluster is not None
        disputed = (
            {self.master: self.disputes_reported[-1]}
            if self.disputes_reported and self.disputes_reported[-1]
            else {}
        )
        found = analyze(topology, AnalysisPolicy(), disputed=disputed)
        view = ClusterView(cluster=cluster, instances=topology.instances_of(cluster), findings=found)
        return replace(view, instances=(topology.instances[self.master],))

    def finding(self, view: ClusterView) -> ReplicationAnalysis:
        return next(entry for entry in view.findings if entry.analyzed_instance_key == self.master)


@pytest.fixture
async def members(
    server: StandaloneServer, login: Login, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[QuorumMembers]:
    async with Proxy(server.key) as proxy:
        proxy.cut()

        async def connect(key: InstanceKey, login: Login, *, timeout: float, **more: Any) -> Connection:
            """Keep the short timeout for the cut proxy, which never replies."""
            return await Connection.open(
                key, login, timeout=CHECK_SECONDS if key == proxy.key else timeout, **more
            )

        monkeypatch.setattr(
            "services.recovery.silent_master.own_view.Connection", SimpleNamespace(open=connect)
        )
        members = QuorumMembers(server, proxy, login, tmp_path)
        yield members
        await members.views.stop()


async def test_a_master_is_disputed_until_another_member_also_reports_it_dead(
    members: QuorumMembers,
) -> None:
    dead = members.finding(members.view())
    agreement = await members.views.agree(members.view(), members.master)
    assert not agreement.is_dead
    (facts,) = members.disputes_reported
    assert [fact.split()[:3] for fact in facts] == [
        ["a", "reports", "dead"],
        ["b", "reports", "alive"],
        ["c", "reports", "alive"],
    ]
    view = members.view()
    assert members.finding(view).analysis == "DisputedMaster"
    assert members.views.why_not(dead)
    before = members.query_count
    members.views.reconsider(view, members.finding(view))
    await asyncio.sleep(0)
    assert members.query_count == before, "not before a second has passed"
    members.routes["b"] = unused_address()

    def settled() -> bool:
        members.views.reconsider(members.view(), members.finding(view))
        return members.disputes_reported[-1] == ()

    await wait_until_async(settled, 5, "it is asked again, and b sees it dead by now")
    assert not members.views.why_not(dead)
    agreed_before = members.query_count
    assert (await members.views.agree(members.view(), members.master)).is_dead
    assert members.query_count == agreed_before, "the recent result is reused"


async def test_a_dispute_is_rechecked_after_one_two_and_four_seconds(members: QuorumMembers) -> None:
    await members.views.agree(members.view(), members.master)
    for expected in (1.0, 2.0, 4.0):
        dispute = members.views._disputes[members.master]
        assert dispute.pause == expected
        dispute.not_before = 0.0
        members.views.reconsider(members.view(), members.finding(members.view()))
        await wait_until_async(
            lambda dispute=dispute: members.views._disputes.get(members.master, dispute) is not dispute, 5
        )


async def test_members_are_queried_once_as_soon_as_the_master_is_suspect(members: QuorumMembers) -> None:
    members.routes = {"b": unused_address(), "c": None}
    for _ in range(3):
        members.views.query_if_suspect(members.view())
    await wait_until_async(lambda: members.query_count == 1, 2)
    agreement = await members.views.agree(members.view(), members.master)
    assert agreement.is_dead
    assert members.query_count == 1
    assert "c did not respond" in agreement.facts
    members.views.query_if_suspect(members.view(CheckOutcome.OK))
    members.views.query_if_suspect(members.view())
    await wait_until_async(lambda: members.query_count == 2, 2, "a new suspicion starts a new query")


async def test_unresponsive_members_delay_the_decision_by_at_most_half_a_second(
    members: QuorumMembers, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.undo()
    members.routes = {"b": None, "c": None}
    began = time.monotonic()
    agreement = await members.views.agree(members.view(), members.master)
    check_speed(time.monotonic() - began, ASK_SECONDS + SLACK)
    assert not agreement.is_dead
    assert agreement.facts[1:] == ("b did not respond", "c did not respond")


async def test_disabling_the_failure_quorum_ends_disputes_and_queries(members: QuorumMembers) -> None:
    await members.views.agree(members.view(), members.master)
    members.quorum_enabled = False
    view = members.view()
    assert members.finding(view).analysis == "DisputedMaster"
    members.views.reconsider(view, members.finding(view))
    assert members.disputes_reported[-1] == ()
    assert not members.views.requires_quorum(members.finding(members.view()))
    query_count = members.query_count
    members.views.query_if_suspect(members.view())
    assert members.query_count == query_count


async def test_members_whose_votes_come_too_late_get_more_time(members, monkeypatch):
    monkeypatch.undo()
    members.routes, members.delay = {"b": unused_address(), "c": unused_address()}, 3 * ASK_SECONDS

    votes = [(await members.views.agree(members.view(), members.master)).is_dead for _ in range(5)]

    assert votes[:2] == [False, False] and votes[-1]
