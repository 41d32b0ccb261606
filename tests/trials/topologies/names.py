"""Host names that can disappear: a private /etc/hosts for this process and its children."""

import ctypes
import subprocess
import threading
from contextlib import contextmanager
from pathlib import Path

_CLONE_NEWNS = 0x20000


class HostsFile:
    """A file in the format of /etc/hosts. It is changed in place, so that it can be bind-mounted."""

    def __init__(self, path, text):
        self.path, self._lock = path, threading.Lock()
        path.write_text(text)

    def add(self, name, address="127.0.0.1"):
        with self._lock, self.path.open("a") as file:
            file.write(f" {address} {name}\n")

    @contextmanager
    def without(self, *names):
        self._mark(names, b"#")
        try:
            yield
        finally:
            self._mark(names, b" ")

    def _mark(self, names, mark):
        """Overwrite one byte, so that concurrent lookups never see a truncated file."""
        with self._lock, self.path.open("r+b") as file:
            text = file.read()
            for name in names:
                file.seek(text.rindex(b"\n", 0, text.index(f" {name}\n".encode())) + 1)
                file.write(mark)


class HostNames(HostsFile):
    """Moves this process into a mount namespace, so it must be created before any thread is started."""

    def __init__(self, folder):
        super().__init__(folder / "hosts", Path("/etc/hosts").read_text() + "\n")
        if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNS) != 0:
            raise OSError(ctypes.get_errno(), "unshare")
        for arguments in (("--make-rprivate", "/"), ("--bind", self.path, "/etc/hosts")):
            subprocess.run(["mount", *arguments], check=True, timeout=10)
