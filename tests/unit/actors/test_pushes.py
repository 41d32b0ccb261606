"""A gateway converges on the Topology actor's state despite lost or late pushes and restarts."""

from __future__ import annotations

import pickle
import random
from itertools import count

import pytest

from actors.gateway.push import GatewayState, Push, apply_push
from actors.topology.pushes import PushBuilder
from tests.support.mysql.many_servers import ManyServers


class FakeGateway:
    """Replies to a push as `ApiNode.accept` does."""

    def __init__(self) -> None:
        self.shown: GatewayState | None = None

    def accept(self, push: Push) -> int:
        push, before = pickle.loads(pickle.dumps(push)), self.shown
        if before is None or before.run != push.run or before.number < push.number:
            self.shown = apply_push(push, before) or before
        return self.shown.number if self.shown is not None and self.shown.run == push.run else 0


@pytest.mark.parametrize("seed", range(10))
def test_a_gateway_catches_up_after_lost_or_late_pushes_and_restarts(seed: int) -> None:
    rng, servers, gateway = random.Random(seed), ManyServers(3), FakeGateway()
    pushes, late = PushBuilder("first", count(1), servers.state), list[Push]()
    for step in range(60):
        servers.now += rng.choice((0.1, 1.0, 7.0))
        some = rng.sample(servers.keys, 4)
        servers.advance_positions(some)
        servers.poll(some)
        push = pushes.next()
        match rng.choice(("arrives",) * 4 + ("is lost", "is late", "gateway restarts", "topology restarts")):
            case "arrives":
                pushes.confirm(gateway.accept(push))
            case "is late":
                late.append(push)
            case "gateway restarts":
                gateway = FakeGateway()
            case "topology restarts":
                pushes, late = PushBuilder(f"run {step}", count(1), servers.state), []
        if late and rng.random() < 0.3:
            gateway.accept(late.pop())
    confirmed = gateway.accept(push := pushes.next())
    pushes.confirm(confirmed)
    if confirmed < push.number:
        pushes.confirm(gateway.accept(pushes.next()))
    assert gateway.shown is not None
    assert gateway.shown.topology == servers.state().topology
    assert gateway.shown.analysis == servers.state().findings.all


def test_a_push_without_changes_is_small() -> None:
    servers = ManyServers(20)
    assert len(pickle.dumps(servers.pushes.next())) < 2000
