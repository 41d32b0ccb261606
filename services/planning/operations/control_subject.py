"""What a plan for an operation on one server is made from."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Any

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.planning.plan import Step
from services.planning.step_kinds import StepKind

__all__ = ["ControlPolicy", "Subject", "step"]

_NUMBER = re.compile(r"[0-9]{1,18}")


@dataclass(frozen=True, slots=True, kw_only=True)
class ControlPolicy:
    """The settings that these operations depend on, and the deposed masters."""

    use_super_read_only: bool = False
    """``set-read-only`` binds privileged accounts too."""
    deposed: frozenset[InstanceKey] = frozenset()
    """Former masters, which are made read-only whenever they accept writes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Subject:
    """The server of an operation, with all servers of its cluster."""

    instance: Instance
    cluster: tuple[Instance, ...] = ()
    policy: ControlPolicy = ControlPolicy()
    argument: str = ""
    """A number or the name of a file, where the operation takes one."""
    force: bool = False
    successor: Instance | None = None
    """Of a deposed master: the server that took its place."""

    @property
    def number(self) -> int | None:
        return int(self.argument) if _NUMBER.fullmatch(self.argument) else None

    @property
    def source(self) -> Instance | None:
        """The server that it replicates from, if that is known."""
        return next((one for one in self.cluster if one.key == self.instance.master_key), None)


def step(instance: Instance, kind: StepKind, what: str, **more: Any) -> Step:
    """One that ``plan_control`` gives its number."""
    return Step(number=0, stage=0, kind=kind, instance=instance.key, what=what, **more)
