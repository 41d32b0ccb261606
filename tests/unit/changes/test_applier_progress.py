"""Detecting whether an SQL thread makes progress while its position is unchanged but rows are changing."""

from __future__ import annotations

from itertools import count
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from services.changes.steps.applier_progress import Progress

PATIENCE = 0.05


class BusyApplierSession:
    """A fake session on a server with a busy SQL thread. A real server cannot simulate a hanging disk."""

    def __init__(self, *, several_sources: bool, step: int) -> None:
        self.several_sources = several_sources
        self._work = count(step=step)

    async def read_all(self, *_: str) -> list[list[dict[str, Any]]]:
        thread = {"Id": 1, "User": "system user", "Command": "Query", "State": "updating"}
        return [[thread], [{"Value": next(self._work)}], []]


@pytest.mark.parametrize(("several", "step", "ends"), [(False, 1, False), (True, 1, True), (False, 0, True)])
async def test_a_busy_thread_counts_only_briefly_if_it_may_hang_or_serve_another_channel(
    several: bool, step: int, ends: bool
) -> None:
    now, ended = 0.0, False
    with mock.patch("services.changes.steps.applier_progress.time", SimpleNamespace(monotonic=lambda: now)):
        progress = Progress(BusyApplierSession(several_sources=several, step=step), PATIENCE)
        while not ended and now < PATIENCE * 20:
            now += 0.005
            ended = await progress.has_ended("binlog.000001:4")
    assert ended is ends
    assert not ends or now > PATIENCE * 6
