"""Measure API latency for a given number of instances: ``scripts/bench api``.

One process runs the gateway's application under uvicorn. Another plays the Topology actor: it merges polls of
the servers, a fifth of them dead and the rest under write load, and pushes the changes three times a second,
pickled as Ray does. The store is a SQLite file with recoveries, detections and audit entries.

Each route is requested many times over one connection, out of step with the pushes. By default the requests
are so far apart that most replies must be built from a new snapshot.
"""

from __future__ import annotations

import argparse
import asyncio
import http.client
import itertools
import json
import multiprocessing
import pickle
import random
import socket
import statistics
import tempfile
import threading
import time
from multiprocessing.connection import Connection
from pathlib import Path

from sqlalchemy import Connection as DatabaseConnection
from sqlalchemy import insert

from actors.actor_names import GATEWAY
from actors.gateway.api_node import ApiNode
from actors.gateway.push import Push
from actors.leadership import LeaderClock
from actors.spec import NodeSpec
from api.app import create_app
from services.host.times import utc_now
from services.store.schema import AUDIT_LOG, FAILURE_DETECTIONS, RECOVERIES
from services.store.store import Store
from tests.support.mysql.many_servers import PER_CLUSTER, POLL_SECONDS, ManyServers, cluster_keys

_ROUND_SECONDS = 0.1
_ROUNDS_PER_PUSH = 3
_AUDITED = 1000
_LIMIT_MS = 50.0
_ZIP_FROM = 100 * 1024
"""Replies larger than this many bytes are also measured with compression."""


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench api")
    parser.add_argument("--instances", type=int, default=1000, help="how many are known, in tens (1000)")
    parser.add_argument("--requests", type=int, default=40, help="of each route (40)")
    parser.add_argument("--apart", type=float, default=0.3, help="seconds between two, about (0.3)")
    arguments = parser.parse_args()
    if arguments.instances < PER_CLUSTER or arguments.instances % PER_CLUSTER:
        parser.error(f"--instances {arguments.instances} is no multiple of {PER_CLUSTER}")
    with tempfile.TemporaryDirectory(prefix="op-") as folder:
        measure(Path(folder), arguments.instances, arguments.requests, arguments.apart)


def measure(folder: Path, instances: int, requests: int, apart: float) -> None:
    file = folder / "orchestray.json"
    settings = {"BackendDB": "sqlite", "SQLite3DataFile": str(folder / "o.db"), "AuditToBackendDB": True}
    file.write_text(json.dumps(settings))
    file.chmod(0o600)
    pushes, pushed = multiprocessing.Pipe(duplex=False)
    # As in the gateway, IPPROTO_TCP makes asyncio disable Nagle's algorithm.
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP) as listening:
        listening.bind(("127.0.0.1", 0))
        listening.listen(64)
        port = listening.getsockname()[1]
        parts = [
            multiprocessing.Process(target=_serve, args=(folder, listening, pushes), daemon=True),
            multiprocessing.Process(target=_push, args=(instances, pushed), daemon=True),
        ]
        for part in parts:
            part.start()
        try:
            _wait_for_gateway(port)
            print(f"{instances} instances, {requests} requests of each route, {apart:g} s apart, ms")
            print(f"{'':52}{'KiB':>7}{'median':>8}{'95 %':>8}{'most':>8}")
            for route, path in _routes(instances).items():
                length = 0
                for zipped in (False, True):
                    if zipped and length < _ZIP_FROM:
                        continue
                    times, length = _measure(port, path, requests, apart, zipped=zipped)
                    _report(route, zipped, times, length)
        finally:
            for part in parts:
                part.terminate()
                part.join(10)


def _routes(instances: int) -> dict[str, str]:
    leaf, master = (
        cluster_keys(instances // PER_CLUSTER // 2)[-1],
        cluster_keys(instances // PER_CLUSTER // 2)[0],
    )
    return {
        "all-instances": "all-instances",
        "search, all": "search?s=",
        "search, a tenth": "search?s=-6.",
        "search, one": f"search?s={leaf.hostname}",
        "problems": "problems",
        "masters": "masters",
        "clusters-info": "clusters-info",
        "cluster of a member": f"cluster/{leaf}",
        "instance": f"instance/{leaf.hostname}/{leaf.port}",
        "topology": f"topology/{master}",
        "replication-analysis": "replication-analysis",
        "audit": "audit/3",
        "audit of an instance": f"audit/instance/{master.hostname}/{master.port}",
        "audit-recovery": "audit-recovery/3",
        "audit-failure-detection": "audit-failure-detection/3",
        "bulk-instances": "bulk-instances",
    }


def _measure(port: int, path: str, requests: int, apart: float, *, zipped: bool) -> tuple[list[float], int]:
    """Return the milliseconds of each request, and the size of the last reply in bytes."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    times, length = [], 0
    headers = {"Accept-Encoding": "gzip"} if zipped else {}
    rng = random.Random(7)
    for _ in range(requests):
        time.sleep(rng.uniform(0.0, 2 * apart))
        began = time.perf_counter()
        connection.request("GET", f"/api/{path}", headers=headers)
        reply = connection.getresponse()
        body = reply.read()
        times.append((time.perf_counter() - began) * 1000)
        if reply.status != 200:
            raise SystemExit(f"{path}: {reply.status} {body[:200]!r}")
        length = len(body)
    connection.close()
    return times, length


def _report(route: str, zipped: bool, times: list[float], length: int) -> None:
    ordered = sorted(times)
    p95 = ordered[int(0.95 * (len(ordered) - 1))]
    mark = "" if p95 < _LIMIT_MS else f"   over {_LIMIT_MS:g}"
    label = f"{route}{', gzip' if zipped else ''}"
    print(
        f"{label:52}{length / 1024:7.1f}{statistics.median(times):8.1f}{p95:8.1f}{ordered[-1]:8.1f}{mark}",
        flush=True,
    )


def _wait_for_gateway(port: int) -> None:
    until = time.monotonic() + 60
    while time.monotonic() < until:
        try:
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
            connection.request("GET", "/api/all-instances")
            if connection.getresponse().status == 200:
                return
        except OSError:
            pass
        time.sleep(0.2)
    raise SystemExit("the gateway did not respond within a minute")


# The gateway process


def _serve(folder: Path, listening: socket.socket, pushes: Connection) -> None:
    asyncio.run(_serving(folder, listening, pushes))


async def _serving(folder: Path, listening: socket.socket, pushes: Connection) -> None:
    import uvicorn

    from actors.gateway.listener import listener_options

    store = await Store.open(folder / "o.db")
    await _fill(store)
    spec = NodeSpec.make(folder / "node", strict=False)
    loop = asyncio.get_running_loop()
    first: Push = pickle.loads(await asyncio.to_thread(pushes.recv_bytes))
    node = ApiNode(spec, GATEWAY, first, store, LeaderClock())

    def receive() -> None:
        while True:
            loop.call_soon_threadsafe(accept, pushes.recv_bytes())

    def accept(pushed: bytes) -> None:
        node.accept(pickle.loads(pushed))

    threading.Thread(target=receive, daemon=True).start()
    config = uvicorn.Config(
        create_app(node), log_config=None, access_log=False, lifespan="off", **listener_options(node.settings)
    )
    await uvicorn.Server(config).serve(sockets=[listening])


async def _fill(store: Store) -> None:
    """Insert a thousand audit entries, recoveries and detections, in one transaction."""
    now = utc_now()
    rows = [
        {
            "uid": f"{number}:bench", "cluster_id": f"c{number % 100}",
            "cluster_name": str(cluster_keys(number % 100)[0]),
            "host": cluster_keys(number % 100)[0].hostname, "port": 3306, "analysis": "DeadMaster", "at": now,
            "type": "bench", "message": f"entry {number}", "started_at": now, "ended_at": now,
            "detected_at": now, "active_until": now, "blocked_until": now, "replicas": "[]",
            "lost_replicas": "[]", "participants": "[]", "errors": "[]", "is_successful": True,
        }
        for number in range(_AUDITED)
    ]  # fmt: skip

    def work(connection: DatabaseConnection) -> None:
        for table in (AUDIT_LOG, RECOVERIES, FAILURE_DETECTIONS):
            blank = {
                column.name: column.type.python_type()
                for column in table.c
                if column.name not in ("id", "active_slot")
            }
            connection.execute(
                insert(table),
                [{name: row.get(name, value) for name, value in blank.items()} for row in rows],
            )

    await store.database.write(work)


# The Topology process


def _push(instances: int, pushed: Connection) -> None:
    """Poll servers at the real rate, most of them with new positions, and push the changes."""
    servers = ManyServers(instances // PER_CLUSTER)
    servers.pushes.confirm(0)  # the gateway has no state yet
    due = itertools.cycle(random.Random(3).sample(servers.keys, len(servers.keys)))
    began = time.monotonic()
    for number in itertools.count(1):
        polled = list(itertools.islice(due, max(1, int(len(servers.keys) * _ROUND_SECONDS / POLL_SECONDS))))
        servers.now += _ROUND_SECONDS
        servers.advance_positions(polled)
        servers.poll(polled)
        if number % _ROUNDS_PER_PUSH == 1:
            push = servers.pushes.next()
            servers.pushes.confirm(push.number)
            pushed.send_bytes(pickle.dumps(push, protocol=5))
        time.sleep(max(0.0, began + number * _ROUND_SECONDS - time.monotonic()))


if __name__ == "__main__":
    main()
