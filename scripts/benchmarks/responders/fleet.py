"""Start and control the responder processes of a fleet."""

from __future__ import annotations

import multiprocessing
from collections import Counter
from collections.abc import Sequence
from multiprocessing.connection import Connection as Pipe
from typing import Any

from scripts.benchmarks.processes import cpu_seconds
from scripts.benchmarks.responders.members import clusters
from scripts.benchmarks.responders.responder import respond
from scripts.benchmarks.responders.templates import Templates
from services.host.ports import free_port

_REPLY_SECONDS = 30.0


class Fleet:
    """Simulated servers that reply to polls, in clusters of equal size. Use it as a context manager."""

    def __init__(self, templates: Templates, servers: int, per_cluster: int, processes: int) -> None:
        """Lay out clusters that alternate between the templates' flavours, spread over ``processes``."""
        self.account = next(iter(templates.values())).account
        """The account with which a node logs in."""
        replication = next(iter(templates.values())).replication_account
        self._account_query = f"SELECT '{replication.user}', '{replication.password}'"
        flavours = sorted({flavour for flavour, _ in templates})
        self.clusters = list(clusters(servers // per_cluster, per_cluster, free_port(), flavours))
        self._templates = templates
        self._processes = processes
        self._responders: list[tuple[multiprocessing.Process, Pipe]] = []

    def __enter__(self) -> Fleet:
        for number in range(self._processes):
            ours, theirs = multiprocessing.Pipe()
            share = self.clusters[number :: self._processes]
            arguments = theirs, self._templates, share
            process = multiprocessing.Process(target=respond, args=arguments, daemon=True)
            process.start()
            theirs.close()
            self._responders.append((process, ours))
            self._receive(ours)
        return self

    def __exit__(self, *_: object) -> None:
        for process, pipe in self._responders:
            process.terminate()
            process.join(5)
            pipe.close()

    @property
    def masters(self) -> list[str]:
        return [str(cluster.master) for cluster in self.clusters]

    @property
    def size(self) -> int:
        return sum(len(cluster.servers) for cluster in self.clusters)

    @property
    def settings(self) -> dict[str, object]:
        """The keys with which a node monitors this fleet."""
        return {
            "MySQLTopologyUser": self.account.user,
            "MySQLTopologyPassword": self.account.password,
            "ReplicationCredentialsQuery": self._account_query,
            "DiscoverySeeds": self.masters,
            "RecoverMasterClusterFilters": [r"^127\.0\.0\.1:"],  # responders cannot be changed
        }

    def set_time(self, seconds: float) -> None:
        """Let the servers answer as they would this long after their start, until the next call."""
        self._call_all("set_time", seconds)

    def unpolled(self) -> list[str]:
        """Return the healthy servers that have not been polled yet."""
        return [name for part in self._call_all("unpolled") for name in part]

    def polls(self) -> dict[str, Sequence[float]]:
        """Return the monotonic times at which each server was polled."""
        return {name: times for part in self._call_all("polls") for name, times in part.items()}

    def die(self, share: float) -> dict[str, str]:
        """Make this fraction of the servers fail, and return the kind of failure of each."""
        return {name: death for part in self._call_all("die", share) for name, death in part.items()}

    def counts(self) -> tuple[int, int, Counter[str]]:
        """Return the numbers of connections and of statements run on templates, and the refusal counts."""
        connections, learnt, refused = 0, 0, Counter[str]()
        for more, statements, texts in self._call_all("counts"):
            connections, learnt = connections + more, learnt + statements
            refused.update(texts)
        return connections, learnt, refused

    def cpu_seconds(self) -> float:
        return sum(cpu_seconds(process.pid or 0) for process, _ in self._responders)

    def _call_all(self, name: str, *arguments: object) -> list[Any]:
        for _, pipe in self._responders:
            pipe.send((name, *arguments))
        return [self._receive(pipe) for _, pipe in self._responders]

    @staticmethod
    def _receive(pipe: Pipe) -> Any:
        if not pipe.poll(_REPLY_SECONDS):
            raise TimeoutError(f"a responder is silent for {_REPLY_SECONDS:g} s")
        return pipe.recv()
