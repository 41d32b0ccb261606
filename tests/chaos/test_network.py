"""The network of the chaos test: a cut silently drops packets in one direction until it is healed."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.hosts.namespaces import why_no_namespaces

pytestmark = pytest.mark.alone

SCRIPT = """
import subprocess, sys
from tests.chaos.network import networked

RECEIVE = (
    "import socket\\n"
    "s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)\\n"
    "s.bind(('', 5000))\\ns.settimeout(0.7)\\n"
    "print('ready', flush=True)\\n"
    "try:\\n    print(s.recv(9).decode())\\nexcept TimeoutError:\\n    print('nothing')"
)
SEND = (
    "import socket, sys\\n"
    "socket.socket(socket.AF_INET, socket.SOCK_DGRAM).sendto(b'something', (sys.argv[1], 5000))"
)

def arrives(sender, receiver):
    receive = [*receiver.command_prefix, sys.executable, "-c", RECEIVE]
    there = subprocess.Popen(receive, stdout=subprocess.PIPE, text=True)
    assert there.stdout.readline() == "ready\\n"
    send = [*sender.command_prefix, sys.executable, "-c", SEND, receiver.address]
    subprocess.run(send, check=True, timeout=10)
    return there.communicate(timeout=10)[0] == "something\\n"

with networked() as (network, why):
    assert network.can_cut, why
    a, b = network.host("a"), network.host("b")
    assert arrives(a, b) and arrives(b, a)
    cut = network.cut([("a", "b")])
    assert not arrives(a, b) and arrives(b, a)
    assert network.cut([("a", "b"), ("b", "a")]) == [("b", "a")]
    assert not arrives(a, b) and not arrives(b, a)
    network.heal(cut)
    assert arrives(a, b) and not arrives(b, a)
    network.heal([("b", "a")])
    assert arrives(a, b) and arrives(b, a)
"""


@pytest.mark.long
def test_a_cut_drops_packets_in_one_direction_until_it_is_healed() -> None:
    """The script needs its own process, because it moves into the network's namespace."""
    if reason := why_no_namespaces():
        pytest.skip(reason)
    root = Path(__file__).parents[2]
    done = subprocess.run(
        [sys.executable, "-c", SCRIPT], cwd=root, capture_output=True, text=True, timeout=90, check=False
    )
    assert done.returncode == 0, done.stderr
