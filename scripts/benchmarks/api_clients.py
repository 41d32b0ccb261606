"""Clients that poll a node's API once a second, in a process of their own."""

from __future__ import annotations

import asyncio
import multiprocessing
import random
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from multiprocessing.connection import Connection
from urllib.parse import urlsplit

_ROUTES = ("leader-check", "clusters-info", "all-instances", "replication-analysis", "problems")
_REPLY_SECONDS = 2.0
_START_SECONDS = 3.0


@contextmanager
def polling_clients(url: str, clients: int) -> Iterator[None]:
    """Poll during the block. Exit the benchmark if any request fails or takes more than 2 s."""
    if not clients:
        yield
        return
    ours, theirs = multiprocessing.Pipe()
    process = multiprocessing.get_context("spawn").Process(target=_run, args=(url, clients, theirs))
    process.start()
    try:
        time.sleep(_START_SECONDS)
        yield
        ours.send(None)
        outcomes = ours.recv() if ours.poll(30) else Counter({"no result": 1})
    finally:
        process.kill()
        process.join()
    print(f"{clients} API clients: {dict(outcomes)}", flush=True)
    if set(outcomes) != {"200"}:
        raise SystemExit("an API request failed")


def _run(url: str, clients: int, control: Connection) -> None:
    outcomes = Counter[str]()

    async def run_all() -> None:
        routes = (_ROUTES[number % len(_ROUTES)] for number in range(clients))
        await asyncio.gather(*(_poll(url, route, outcomes, control) for route in routes))

    asyncio.run(run_all())
    control.send(outcomes)


async def _poll(url: str, route: str, outcomes: Counter[str], control: Connection) -> None:
    await asyncio.sleep(random.random())
    address = urlsplit(url)
    reader, writer = await asyncio.open_connection(address.hostname, address.port)

    async def get() -> str:
        writer.write(f"GET /api/{route} HTTP/1.1\r\nHost: {address.netloc}\r\n\r\n".encode())
        head = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
        await reader.readexactly(int(head.partition("content-length:")[2].split()[0]))
        return head.split()[1]

    try:
        while not control.poll():
            asking = asyncio.ensure_future(get())
            await asyncio.wait({asking}, timeout=_REPLY_SECONDS)
            status = asking.result() if asking.done() else "late"
            outcomes[status if status == "200" else f"{route}: {status}"] += 1
            await asking
            await asyncio.sleep(1)
    except (OSError, EOFError) as error:
        outcomes[f"{route}: {type(error).__name__}"] += 1
    finally:
        writer.close()
