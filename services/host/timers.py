"""Event loop timers that can share one wake-up.

Every poll and heartbeat starts three timers, and nearly always cancels two. For thousands of servers, the
event loop's own timers would take an eighth of a probe's CPU time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Protocol

_SLOT_SECONDS = 0.008
"""A shared timer fires up to this much later than requested."""
_EXACT_SECONDS = 0.1
"""Shorter timers are never shared, because a failover waits for them."""


class Timer(Protocol):
    def cancel(self) -> None: ...


_Slot = dict["_SharedTimer", tuple[Callable[..., None], tuple[Any, ...]]]


class _SharedTimer:
    """A key in a slot. It does not hold its callback, which could form a reference cycle."""

    __slots__ = ("_slot",)

    def __init__(self, slot: _Slot) -> None:
        self._slot = slot

    def cancel(self) -> None:
        self._slot.pop(self, None)


_slots: dict[asyncio.AbstractEventLoop, dict[int, _Slot]] = {}
"""The pending timers by time slot, for each event loop that shares them."""


def share_timers(enabled: bool) -> None:
    """Enable or disable shared timers in the running event loop. Pending timers are not affected."""
    if enabled:
        _slots.setdefault(asyncio.get_running_loop(), {})
    else:
        _slots.pop(asyncio.get_running_loop(), None)


def call_later(
    loop: asyncio.AbstractEventLoop, seconds: float, callback: Callable[..., None], *arguments: Any
) -> Timer:
    slots = _slots.get(loop)
    if slots is None or seconds < _EXACT_SECONDS:
        return loop.call_later(seconds, callback, *arguments)
    number = int((loop.time() + seconds) / _SLOT_SECONDS) + 1
    slot = slots.get(number)
    if slot is None:
        slot = slots[number] = {}
        loop.call_at(number * _SLOT_SECONDS, _fire, loop, slots, number)
    timer = _SharedTimer(slot)
    slot[timer] = callback, arguments
    return timer


def _fire(loop: asyncio.AbstractEventLoop, slots: dict[int, _Slot], number: int) -> None:
    slot = slots.pop(number)
    for timer in list(slot):
        if timer in slot:  # an earlier callback may have cancelled it
            callback, arguments = slot.pop(timer)
            try:
                callback(*arguments)
            except Exception as error:
                loop.call_exception_handler({"message": "a timer's callback failed", "exception": error})
