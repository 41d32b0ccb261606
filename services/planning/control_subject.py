"""The inputs for planning a single-server operation."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Any

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

_NUMBER = re.compile(r"[0-9]{1,18}")


@dataclass(frozen=True, slots=True, kw_only=True)
class ControlPolicy:
    use_super_read_only: bool = False
    """Whether ``set-read-only`` also blocks privileged accounts."""
    deposed: frozenset[InstanceKey] = frozenset()
    """Former masters, which are set read-only whenever they are found writable."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Subject:
    """The target server of an operation, together with its cluster and the request's arguments."""

    instance: Instance
    cluster: tuple[Instance, ...] = ()
    policy: ControlPolicy = ControlPolicy()
    argument: str = ""
    """The operation's argument, if it takes one: a number or a file name."""
    force: bool = False
    successor: Instance | None = None
    """The new master, if the target is a deposed master."""

    @property
    def number(self) -> int | None:
        return int(self.argument) if _NUMBER.fullmatch(self.argument) else None

    @property
    def source(self) -> Instance | None:
        return next((server for server in self.cluster if server.key == self.instance.master_key), None)


def step(instance: Instance, kind: StepKind, what: str, **more: Any) -> Step:
    """Create an unnumbered step. It is numbered when it is added to a plan."""
    return Step(number=0, stage=0, kind=kind, instance=instance.key, what=what, **more)
