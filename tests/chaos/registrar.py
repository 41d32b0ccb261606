"""Continuously sends registrations to the leader, and records the replies."""

from __future__ import annotations

import random
import threading
import time
from typing import Any
from urllib.parse import quote

from tests.chaos.environment import ChaosEnvironment
from tests.chaos.history import Registration, RegistrationSnapshot
from tests.chaos.node import ChaosNode
from tests.support.nodes.node import key_of

RULES = ("prefer", "neutral", "prefer_not")
_REPLY_SECONDS = 8.0
_PAGES = 50
_NOTHING_WAS_DONE = (
    "nothing was done",
    "too many queued writes",
    "this node is not the leader",
)


class Registrar:
    """Registers promotion rules for servers, and acknowledges recoveries, each with a unique comment."""

    def __init__(self, env: ChaosEnvironment, rng: random.Random) -> None:
        self._env, self._rng = env, rng
        self._number = 0
        self._stop = threading.Event()
        self._running = threading.Event()
        self._idle = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def start(self) -> None:
        self._running.set()
        self._thread.start()

    def stop(self) -> None:
        self._stop.set()
        self._running.set()
        self._thread.join(_REPLY_SECONDS * 3)

    def pause(self) -> None:
        """Send no more requests, and wait for the reply to the last one."""
        self._running.clear()
        assert self._idle.wait(_REPLY_SECONDS * 3), "a registration hangs"

    def resume(self) -> None:
        self._idle.clear()
        self._running.set()

    def _run(self) -> None:
        while not self._stop.is_set():
            if not self._running.is_set():
                self._idle.set()
                self._running.wait()
                continue
            self._register()
            self._stop.wait(self._rng.uniform(0.2, 1.5))

    def _register(self) -> None:
        node = self._env.leader() or self._rng.choice(self._env.nodes)
        self._number += 1
        recovery = self._unacknowledged(node) if self._rng.random() < 0.3 else None
        if recovery is not None:
            value = f"comment-{self._number}"
            key, path = f"ack:{recovery}", f"ack-recovery/uid/{quote(recovery, safe='')}?comment={value}"
        else:
            server, value = self._rng.choice(self._env.servers), self._rng.choice(RULES)
            key, path = f"rule:{server.key}", f"register-candidate/{server.host}/{server.port}/{value}"
        sent = time.time()
        outcome = self._outcome(node, path)
        self._env.history.registrations.append(Registration(sent, time.time(), key, value, outcome))

    def _unacknowledged(self, node: ChaosNode) -> str | None:
        recoveries = node.try_api("audit-recovery", 5) or []
        return next((str(recovery["UID"]) for recovery in recoveries if not recovery["Acknowledged"]), None)

    def _outcome(self, node: ChaosNode, path: str) -> str:
        try:
            status, reply = node.get(path, _REPLY_SECONDS)
        except OSError:
            return "unknown"
        message = str(reply.get("Message")) if isinstance(reply, dict) else str(reply)
        if status == 200 and isinstance(reply, dict) and reply.get("Code") == "OK":
            return "refused" if message.startswith("Acknowledged 0 ") else "acknowledged"
        return "refused" if any(text in message for text in _NOTHING_WAS_DONE) else "unknown"


def read_registrations(node: ChaosNode) -> RegistrationSnapshot | None:
    """Return all registrations that the node has, or None if a request fails."""
    instances: list[dict[str, Any]] | None = node.try_api("all-instances", 5)
    if instances is None:
        return None
    recoveries: list[dict[str, Any]] = []
    for page in range(_PAGES):
        found = node.try_api(f"audit-recovery/{page}", 5)
        if found is None:
            return None
        recoveries += found
        if not found:
            break
    values = {f"rule:{key_of(instance['Key'])}": str(instance["PromotionRule"]) for instance in instances}
    values |= {
        f"ack:{recovery['UID']}": str(recovery["AcknowledgedComment"])
        for recovery in recoveries
        if recovery["Acknowledged"]
    }
    return RegistrationSnapshot(time.time(), node.name, values)
