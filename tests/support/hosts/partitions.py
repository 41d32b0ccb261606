"""A proxy that drops the traffic of chosen processes: a partial partition that needs no privileges."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path

from services.model.keys import InstanceKey
from tests.support.mysql.faulty_ports import Proxy


class Partition(Proxy):
    """A proxy in which ``links[pid]`` is a separate `Proxy` that controls the connections of that process."""

    def __init__(self, target: InstanceKey, *pids: int) -> None:
        super().__init__(target)
        self.links = {pid: Proxy(target) for pid in pids}

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        ports = [f"{port:04X}" for port in (writer.get_extra_info("peername")[1], self.key.port)]
        link = next((link for pid, link in self.links.items() if _owns(pid, ports)), None)
        try:
            await Proxy._serve(link or self, reader, writer)
        finally:
            writer.close()


def _owns(pid: int, ports: list[str]) -> bool:
    rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
    sockets = {f"socket:[{row[9]}]" for row in rows if [row[1][-4:], row[2][-4:]] == ports}
    for descriptor in Path(f"/proc/{pid}/fd").glob("*"):
        with contextlib.suppress(OSError):
            if str(descriptor.readlink()) in sockets:
                return True
    return False
