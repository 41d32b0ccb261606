"""Timed API requests for the benchmarks."""

from __future__ import annotations

import http.client
import itertools
import time
from collections import defaultdict
from collections.abc import Mapping


def timed_get(
    connection: http.client.HTTPConnection, path: str, headers: Mapping[str, str] | None = None
) -> tuple[float, bytes]:
    """Return the milliseconds that a request took, and its body. Exit the benchmark on an error."""
    began = time.perf_counter()
    connection.request("GET", f"/api/{path}", headers=headers or {})
    reply = connection.getresponse()
    body = reply.read()
    elapsed = (time.perf_counter() - began) * 1000
    if reply.status != 200:
        raise SystemExit(f"{path}: {reply.status} {body[:200]!r}")
    return elapsed, body


def read_for(
    address: str, paths: Mapping[str, str], seconds: float, apart: float
) -> tuple[dict[str, list[float]], dict[str, bytes]]:
    """Request the paths in turn for ``seconds``. Return their times in ms and last bodies, by name."""
    connection = http.client.HTTPConnection(address, timeout=30)
    times: defaultdict[str, list[float]] = defaultdict(list)
    bodies = {}
    until = time.monotonic() + seconds
    for name, path in itertools.cycle(paths.items()):
        if time.monotonic() > until and len(times) == len(paths):
            break
        took, bodies[name] = timed_get(connection, path)
        times[name].append(took)
        time.sleep(apart)
    connection.close()
    return dict(times), bodies
