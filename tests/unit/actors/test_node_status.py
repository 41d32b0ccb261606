"""A node's status is computed at each call, from the Leader actor's last report and the clock."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from actors.gateway import node_status
from actors.gateway.node_status import StatusTracker
from actors.leadership import Lead, LeaderClock
from actors.spec import Configuration, NodeSpec
from services.host import memory_kills
from services.host.clock import boot_id
from services.leadership.raft.status import CANDIDATE, FOLLOWER, WAITING_FOR_LEADER, MemberStatus
from services.node.status import LeaderInfo
from services.store.nodes import NodeRow
from tests.support.clock import FakeClock

SECOND = NodeRow(
    node_id="host-2:/y:1", host="host-2", token="t2", uri="http://host-2:3000", version="9", backend="db:3306"
)
THIRD = NodeRow(node_id="host-3:/z:1", host="host-3", token="t3", uri="", version="9", backend="db:3306")


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> FakeClock:
    clock = FakeClock()
    monkeypatch.setattr(node_status, "boottime", clock)
    return clock


def make_tracker(folder: Path, **settings: object) -> tuple[StatusTracker, NodeSpec]:
    file = folder / "orchestray.json"
    file.write_text(json.dumps({"BackendDB": "sqlite", "SQLite3DataFile": str(folder / "x.db"), **settings}))
    spec = NodeSpec.make(folder / "node", strict=False)
    spec.folder.mkdir()
    configuration = Configuration.begin(spec, (file,)).loaded
    return StatusTracker(spec, lambda: configuration, LeaderClock()), spec


def test_the_node_is_the_leader_until_the_reported_deadline(tmp_path: Path, clock: FakeClock) -> None:
    tracker, spec = make_tracker(tmp_path)
    assert not tracker.is_leader
    tracker.update(Lead(term=4, deadline=103.0, boot=boot_id(), holder=spec.node_id, holder_term=4))
    clock.now = 102.9
    assert tracker.is_leader
    assert tracker.acting() == LeaderInfo(me=spec.node_id, node=spec.node_id, term=4)
    status = tracker.status([])
    assert (status.is_leader, status.active_node.token) == (True, spec.token)
    clock.now = 103.0
    assert not tracker.is_leader
    assert not tracker.status([]).is_leader
    assert tracker.acting() == LeaderInfo(me=spec.node_id, term=4), "the report is stale"


def test_a_follower_shows_the_leader_and_other_nodes_until_the_report_is_stale(
    tmp_path: Path, clock: FakeClock
) -> None:
    tracker, spec = make_tracker(tmp_path)
    tracker.update(
        Lead(holder=SECOND.node_id, holder_term=7, uri=SECOND.uri, holder_row=SECOND, others=(SECOND, THIRD))
    )
    assert tracker.acting() == LeaderInfo(me=spec.node_id, node=SECOND.node_id, uri=SECOND.uri, term=7)
    status = tracker.status([])
    active = status.active_node
    assert (active.hostname, active.token, active.app_version, active.db_backend) == (
        "host-2",
        "t2",
        "9",
        "db:3306",
    )
    assert active.first_seen_active
    assert [node.token for node in status.available_nodes] == [spec.token, "t2", "t3"]
    clock.now += 5
    assert tracker.acting() == LeaderInfo(me=spec.node_id, term=7)
    assert [node.token for node in tracker.status([]).available_nodes] == [spec.token]
    assert tracker.status([]).healthy
    clock.now += 10
    assert tracker.status([]).error == "no news from the Leader for 15 s"


def test_another_nodes_first_seen_time_is_kept_while_that_node_is_up(
    tmp_path: Path, clock: FakeClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    tracker, _ = make_tracker(tmp_path)
    seen: list[Any] = []
    for at, others in (("1", (SECOND,)), ("2", (SECOND, THIRD)), ("3", (THIRD,)), ("4", (SECOND, THIRD))):
        monkeypatch.setattr(node_status, "utc_now", lambda at=at: at)
        tracker.update(Lead(others=others))
        seen.append([(node.token, node.first_seen_active) for node in tracker.status([]).available_nodes[1:]])
    assert seen == [
        [("t2", "1")],
        [("t2", "1"), ("t3", "2")],
        [("t3", "2")],
        [("t2", "4"), ("t3", "2")],
    ]


def test_problems_make_the_node_unhealthy_and_are_listed(tmp_path: Path, clock: FakeClock) -> None:
    tracker, _ = make_tracker(tmp_path)
    tracker.update(Lead(error="the store does not work"))
    status = tracker.status(["the topology is silent"])
    assert (status.healthy, status.error) == (False, "the topology is silent; the store does not work")


def test_a_warning_does_not_make_the_node_unhealthy(tmp_path: Path, clock: FakeClock) -> None:
    tracker, _ = make_tracker(tmp_path)
    tracker.update(Lead())
    status = tracker.status([], ("db-1:3306 was not polled",))
    assert (status.healthy, status.warnings[-1]) == (True, "db-1:3306 was not polled")


def test_with_raft_nodes_are_identified_by_their_raft_address(tmp_path: Path, clock: FakeClock) -> None:
    tracker, _ = make_tracker(
        tmp_path,
        RaftEnabled=True,
        RaftDataDir=str(tmp_path),
        RaftBind="127.0.0.1:1",
        RaftNodes=["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"],
    )
    view = MemberStatus(
        bind="127.0.0.1:1",
        advertise="127.0.0.1:1",
        state=FOLLOWER,
        leader="127.0.0.1:2",
        reached=("127.0.0.1:1", "127.0.0.1:2"),
        term=5,
    )
    tracker.update(Lead(holder="127.0.0.1:2", holder_term=5, uri="http://127.0.0.1:3000", raft=view))
    wanted = LeaderInfo(me="127.0.0.1:1", node="127.0.0.1:2", uri="http://127.0.0.1:3000", term=5)
    assert tracker.acting() == wanted
    status = tracker.status([])
    assert status.active_node.hostname == "127.0.0.1:2"
    assert [node.hostname for node in status.available_nodes[1:]] == ["127.0.0.1:2"]
    assert status.raft == view
    clock.now += 5
    assert tracker.acting() == LeaderInfo(me="127.0.0.1:1", term=5)
    raft = tracker.raft()
    assert raft is not None
    assert (raft.state, raft.leader) == ("Shutdown", "")


def test_a_problem_with_several_sources_is_shown_once(tmp_path: Path, clock: FakeClock) -> None:
    tracker, _ = make_tracker(tmp_path)
    full = "no room for the store"
    tracker.update(Lead(error=full))
    assert tracker.status([]).error == full
    assert tracker.status([f"StoreFullError: {full}"]).error == f"StoreFullError: {full}"
    assert tracker.status(["another"]).error == f"another; {full}"


def test_five_seconds_without_a_leader_make_the_node_unhealthy_with_the_reason(
    tmp_path: Path, clock: FakeClock
) -> None:
    """The delay keeps a normal election from being reported as a fault."""
    tracker, _ = make_tracker(
        tmp_path,
        RaftEnabled=True,
        RaftDataDir=str(tmp_path),
        RaftBind="127.0.0.1:1",
        RaftNodes=["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"],
    )
    led = MemberStatus(bind="127.0.0.1:1", advertise="127.0.0.1:1", state=FOLLOWER, leader="127.0.0.1:2")
    alone = replace(led, state=CANDIDATE, leader="", notes=("127.0.0.1:2 is not reached: refused",))
    tracker.update(Lead(holder="127.0.0.1:2", raft=led))
    for _ in range(4):
        clock.now += 1.0
        tracker.update(Lead(raft=alone))
        assert tracker.status([]).healthy
    clock.now += 1.0
    tracker.update(Lead(raft=alone))
    status = tracker.status([])
    assert not status.healthy
    assert status.error == (
        "no acting node for 5 s: a failed master would not be recovered (127.0.0.1:2 is not reached: refused)"
    )
    tracker.update(Lead(holder="127.0.0.1:2", raft=led))
    assert tracker.status([]).healthy


def test_no_active_lease_holder_makes_the_node_unhealthy(tmp_path: Path, clock: FakeClock) -> None:
    tracker, spec = make_tracker(tmp_path)
    for _ in range(6):
        clock.now += 1.0
        tracker.update(Lead(holder=spec.node_id))
    assert "no acting node" in tracker.status([]).error
    tracker.update(Lead(holder=SECOND.node_id))
    assert tracker.status([]).healthy


def test_a_raft_member_is_healthy_once_it_has_had_a_leader_and_while_it_reports(tmp_path, clock):
    tracker, _ = make_tracker(
        tmp_path, RaftEnabled=True, RaftDataDir=str(tmp_path), RaftBind="127.0.0.1:10008"
    )
    electing = MemberStatus(bind="127.0.0.1:10008", advertise="127.0.0.1:10008", state=CANDIDATE)
    following = replace(electing, state=FOLLOWER, leader="127.0.0.1:10009")
    assert not tracker.status([]).healthy
    for raft, is_healthy in (
        (electing, False),
        (following, True),
        (electing, True),
        (replace(electing, unready="it cannot vote"), False),
    ):
        tracker.update(Lead(raft=raft))
        assert tracker.status([]).healthy is is_healthy, raft
    tracker.update(Lead(raft=following))
    clock.now += 3.0
    assert "is not reporting" in tracker.status([]).error


RAFT = {"RaftEnabled": True, "RaftBind": "127.0.0.1", "RaftNodes": ["127.0.0.1"]}


def test_a_member_that_waits_for_the_leader_does_not_claim_that_there_is_none(
    tmp_path: Path, clock: FakeClock
) -> None:
    tracker, _ = make_tracker(tmp_path, RaftDataDir=str(tmp_path / "raft"), **RAFT)
    clock.now += 8
    tracker.update(
        Lead(raft=MemberStatus(bind="a", advertise="a", state=CANDIDATE, notes=(WAITING_FOR_LEADER,)))
    )
    assert tracker.status([]).error == WAITING_FOR_LEADER


def test_the_error_names_the_lack_of_memory_instead_of_a_slow_start(
    tmp_path: Path, clock: FakeClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(memory_kills.BASELINE_VARIABLE, "0")
    monkeypatch.setattr(memory_kills, "oom_kill_count", lambda: 4)
    tracker, _ = make_tracker(tmp_path, RaftDataDir=str(tmp_path / "raft"), **RAFT)
    for seconds in (0, 15):
        clock.now += seconds
        error = tracker.status([]).error
        assert error.count("the kernel has killed 4 processes") == 1
        assert "starting" not in error
