"""Tests cached reply bodies, which are compressed on demand."""

from __future__ import annotations

import asyncio
import gzip
import threading
from typing import Any

import pytest

from api.replies import Body


@pytest.mark.parametrize(("length", "in_thread"), [(10, False), (200_000, True)])
async def test_a_reply_is_compressed_once_and_in_a_thread_if_it_is_long(
    monkeypatch: pytest.MonkeyPatch, length: int, in_thread: bool
) -> None:
    compress, threads = gzip.compress, []

    def recording_compress(*arguments: Any, **named: Any) -> bytes:
        threads.append(threading.current_thread())
        return compress(*arguments, **named)

    monkeypatch.setattr(gzip, "compress", recording_compress)
    body = Body("x" * length)
    first, second = await asyncio.gather(body.gzipped(), body.gzipped())
    assert first is second
    assert gzip.decompress(first) == body.plain
    assert [thread is not threading.main_thread() for thread in threads] == [in_thread]
