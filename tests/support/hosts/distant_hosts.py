"""Network namespaces with latency between them. Packets are delayed in user space: netem may be missing."""

from __future__ import annotations

import fcntl
import os
import select
import socket
import struct
import subprocess
import threading
import time
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager

from tests.support.hosts.namespaces import Namespace, switched_namespaces
from tests.support.waiting import MARGIN

_TUNSETIFF = 0x400454CA
_IP_PACKETS_ONLY = 0x1001  # IFF_TUN | IFF_NO_PI


@contextmanager
def distant_namespaces(number: int, round_trip: float) -> Iterator[tuple[Namespace, ...]]:
    """Create ``number`` hosts with a round-trip time of ``round_trip`` seconds between any two."""
    with ExitStack() as cleanups:
        hosts, tunnels = cleanups.enter_context(switched_namespaces(number)), {}
        for host in hosts:
            with host.inside():
                tunnel = tunnels[socket.inet_aton(host.address)] = os.open("/dev/net/tun", os.O_RDWR)
                cleanups.callback(os.close, tunnel)
                fcntl.ioctl(tunnel, _TUNSETIFF, struct.pack("16sH22x", b"far", _IP_PACKETS_ONLY))
            commands = f"link delete wire\naddress add {host.address}/24 dev far\nlink set far up\n"
            subprocess.run(
                ["ip", "-n", host.name, "-b", "-"], input=commands.encode(), check=True, timeout=10 * MARGIN
            )
        stop = threading.Event()
        forwarder = threading.Thread(
            target=_forward_with_delay, args=(tunnels, round_trip / 2, stop), daemon=True
        )
        forwarder.start()
        cleanups.callback(forwarder.join, 5)
        cleanups.callback(stop.set)
        yield hosts


def _forward_with_delay(tunnels: Mapping[bytes, int], delay: float, stop: threading.Event) -> None:
    in_flight: deque[tuple[float, int, bytes]] = deque()
    while not stop.is_set():
        pause = max(0.0, in_flight[0][0] - time.monotonic()) if in_flight else 0.1
        for tunnel in select.select(list(tunnels.values()), [], [], pause)[0]:
            packet = os.read(tunnel, 65_536)
            if (destination := tunnels.get(packet[16:20])) is not None:
                in_flight.append((time.monotonic() + delay, destination, packet))
        while in_flight and in_flight[0][0] <= time.monotonic():
            os.write(*in_flight.popleft()[1:])
