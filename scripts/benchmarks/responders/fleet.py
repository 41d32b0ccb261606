"""Starts and steers the responders of a fleet."""

from __future__ import annotations

import multiprocessing
from collections import Counter
from collections.abc import Sequence
from multiprocessing.connection import Connection as Pipe
from typing import Any

from scripts.benchmarks.processes import processor_seconds
from scripts.benchmarks.responders.members import clusters
from scripts.benchmarks.responders.responder import respond
from scripts.benchmarks.responders.templates import Templates
from services.host.ports import free_port

__all__ = ["Fleet"]

_ANSWER_SECONDS = 30.0


class Fleet:
    """Servers that answer polls, in clusters of one size. Use as a context manager."""

    def __init__(self, templates: Templates, servers: int, per_cluster: int, processes: int) -> None:
        """Clusters of the templates' flavours in turn; ``processes`` share them."""
        self.account = next(iter(templates.values())).account
        """By which a node logs in."""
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
            self._answer(ours)
        return self

    def __exit__(self, *_: object) -> None:
        for process, pipe in self._responders:
            process.terminate()
            process.join(5)
            pipe.close()

    @property
    def masters(self) -> list[str]:
        return [str(cluster.master) for cluster in self.clusters]

    def unpolled(self) -> list[str]:
        """The living servers that nobody has polled yet."""
        return [name for part in self._all("unpolled") for name in part]

    def polls(self) -> dict[str, Sequence[float]]:
        """When each server was polled, on the monotonic clock."""
        return {name: times for part in self._all("polls") for name, times in part.items()}

    def die(self, share: float) -> dict[str, str]:
        """Have this share of the servers die, and say how each did."""
        return {name: death for part in self._all("die", share) for name, death in part.items()}

    def counts(self) -> tuple[int, int, Counter[str]]:
        """Connections; statements that a template was given; those that were refused, with how often."""
        connections, learnt, refused = 0, 0, Counter[str]()
        for more, statements, texts in self._all("counts"):
            connections, learnt = connections + more, learnt + statements
            refused.update(texts)
        return connections, learnt, refused

    def processor_seconds(self) -> float:
        return sum(processor_seconds(process.pid or 0) for process, _ in self._responders)

    def _all(self, name: str, *arguments: object) -> list[Any]:
        for _, pipe in self._responders:
            pipe.send((name, *arguments))
        return [self._answer(pipe) for _, pipe in self._responders]

    @staticmethod
    def _answer(pipe: Pipe) -> Any:
        if not pipe.poll(_ANSWER_SECONDS):
            raise TimeoutError(f"a responder is silent for {_ANSWER_SECONDS:g} s")
        return pipe.recv()
