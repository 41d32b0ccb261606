"""A disk of its own for a server, on which a power cut loses all that was not synced. It needs root."""

import fcntl
import os
import shutil
import struct
import subprocess
from contextlib import contextmanager
from pathlib import Path

from tests.support.waiting import MARGIN

_SHUT_DOWN_EXT4, _WITHOUT_FLUSH = 0x8004587D, struct.pack("I", 2)


def why_no_power_cuts():
    return (
        "" if os.geteuid() == 0 and Path("/dev/loop-control").exists() else "it needs root and loop devices"
    )


@contextmanager
def losing_power(server):
    """Restart the server on such a disk. Yield a function that cuts the power, and leaves the server down."""
    data, image = server.data_directory, server.folder / "disk"

    def cut():
        server.pause()
        descriptor = os.open(data, os.O_RDONLY)
        fcntl.ioctl(descriptor, _SHUT_DOWN_EXT4, _WITHOUT_FLUSH)
        os.close(descriptor)
        server.kill()
        _run("umount", data)
        _run("mount", "-o", "loop", image, data)

    server.stop()
    _run("mkfs.ext4", "-q", "-d", data, image, "1G")
    _run("mount", "-o", "loop", image, data)
    try:
        shutil.rmtree(data / "lost+found")
        server.start()
        yield cut
    finally:
        server.kill()
        _run("umount", "--lazy", data)


def _run(*command):
    subprocess.run(command, check=True, capture_output=True, timeout=20 * MARGIN)
