"""Rounds in which an operator works on the service. One master dies during the work, and one after it."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor

from tests.chaos.faults import InjectedFault, killed_until_replaced
from tests.chaos.history import FaultPeriod

_SETTLE_SECONDS = 2.0


class Operator:
    def __init__(self, env, registrar, rng):
        self._env, self._registrar, self._rng = env, registrar, rng
        self._routine = env.routine

    def operate(self, name, after):
        """Run the operation, and kill the master ``after`` seconds from its start."""
        env, began = self._env, time.time()
        (master,) = env.writable()
        has_majority = threading.Event()
        changes_raft_release = self._routine.has_raft and name in ("upgrade", "roll-back")
        if name not in ("restore", "recover") and not changes_raft_release:
            has_majority.set()

        def kill():
            time.sleep(after)
            self._kill(master, has_majority)

        with ThreadPoolExecutor(1) as pool:
            killing = pool.submit(kill)
            try:
                getattr(self, f"_{name.replace('-', '_')}")()
            finally:
                has_majority.set()
            killing.result()
        env.record_fault(FaultPeriod(name, "service", began, time.time()))
        return [
            InjectedFault(name, "service"),
            InjectedFault("master-kill during an operation", str(master.key)),
        ]

    def kill_master(self):
        (master,) = self._env.writable()
        self._kill(master)
        return [InjectedFault("master-kill after an operation", str(master.key))]

    def _kill(self, master, has_majority=None):
        began, name = time.time(), str(master.key)
        with killed_until_replaced(self._env, master, has_majority):
            pass
        self._env.record_fault(FaultPeriod("master-kill", name, began, time.time(), (name,)))

    def _random_node(self):
        """Pick a node. The leader is chosen at least as often as all others together."""
        nodes = self._routine.nodes
        return self._routine.leader() if self._rng.random() < 0.5 else self._rng.choice(nodes)

    def _shuffled(self):
        return self._rng.sample(self._routine.nodes, len(self._routine.nodes))

    def _upgrade_two(self):
        for node in self._shuffled()[:2]:
            self._routine.install(node, None)

    def _roll_back(self):
        for node in self._shuffled():
            if node.release is None:
                self._routine.install(node, self._env.earlier_release)

    def _upgrade(self):
        for node in self._shuffled():
            if node.release is not None:
                self._routine.install(node, None)

    def _add_and_remove(self):
        self._routine.add()
        self._routine.remove(self._random_node())

    def _replace(self):
        self._routine.replace(self._random_node(), is_dead=False)

    def _replace_dead(self):
        self._routine.replace(self._random_node(), is_dead=True)

    def _yield(self):
        for to in self._shuffled():
            self._routine.hand_over(to, asked=self._rng.choice(self._routine.nodes))

    def _rotate_secret(self):
        self._routine.rotate_secret()

    def _rotate_certificates(self):
        self._routine.rotate_certificates()

    def _back_up(self):
        self._routine.back_up(self._random_node())

    def _restore(self):
        self._without_registrations(
            lambda: self._routine.restore(self._routine.back_up(self._random_node()), on=self._random_node())
        )

    def _recover(self):
        self._without_registrations(lambda: self._routine.recover(self._random_node()))

    def _without_registrations(self, work):
        """Pause registrations during ``work``: as the manual says, a backup or a survivor may lack the
        latest.
        """
        self._registrar.pause()
        try:
            time.sleep(_SETTLE_SECONDS)
            work()
        finally:
            self._registrar.resume()
