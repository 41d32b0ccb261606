"""Pushes to gateways: whatever is lost, late or restarted, a gateway shows what Topology has."""

from __future__ import annotations

import pickle
import random
from itertools import count

import pytest

from actors.gateway.push import GatewayState, Push, apply_push
from actors.topology.pushes import PushBuilder
from tests.support.mysql.many_servers import ManyServers


class GatewayStandIn:
    """Answers a push as `ApiNode.accept` does."""

    def __init__(self) -> None:
        self.shown: GatewayState | None = None

    def accept(self, push: Push) -> int:
        push, before = pickle.loads(pickle.dumps(push)), self.shown
        if before is None or before.run != push.run or before.number < push.number:
            self.shown = apply_push(push, before) or before
        return self.shown.number if self.shown is not None and self.shown.run == push.run else 0


@pytest.mark.parametrize("seed", range(10))
def test_a_gateway_catches_up_whatever_is_lost_late_or_restarted(seed: int) -> None:
    chance, world, gateway = random.Random(seed), ManyServers(3), GatewayStandIn()
    pushes, late = PushBuilder("first", count(1), world.state), list[Push]()
    for step in range(60):
        world.now += chance.choice((0.1, 1.0, 7.0))
        some = chance.sample(world.keys, 4)
        world.works(some)
        world.poll(some)
        push = pushes.next()
        match chance.choice(
            ("arrives",) * 4 + ("is lost", "is late", "gateway restarts", "topology restarts")
        ):
            case "arrives":
                pushes.confirm(gateway.accept(push))
            case "is late":
                late.append(push)
            case "gateway restarts":
                gateway = GatewayStandIn()
            case "topology restarts":
                pushes, late = PushBuilder(f"run {step}", count(1), world.state), []
        if late and chance.random() < 0.3:
            gateway.accept(late.pop())
    has = gateway.accept(push := pushes.next())
    pushes.confirm(has)
    if has < push.number:
        pushes.confirm(gateway.accept(pushes.next()))
    assert gateway.shown is not None
    assert gateway.shown.topology == world.state().topology
    assert gateway.shown.analysis == world.state().findings.all


def test_a_push_without_news_is_small() -> None:
    world = ManyServers(20)
    assert len(pickle.dumps(world.pushes.next())) < 2000
