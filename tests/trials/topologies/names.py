"""Host names that can disappear: a private /etc/hosts for this process and its children."""

import ctypes
import subprocess
import threading
from contextlib import contextmanager
from pathlib import Path

_CLONE_NEWNS = 0x20000


class HostNames:
    """Moves this process into a mount namespace, so it must be created before any thread is started."""

    def __init__(self, folder):
        self._file, self._lock = folder / "hosts", threading.Lock()
        self._file.write_text(Path("/etc/hosts").read_text() + "\n")
        if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNS) != 0:
            raise OSError(ctypes.get_errno(), "unshare")
        for arguments in (("--make-rprivate", "/"), ("--bind", self._file, "/etc/hosts")):
            subprocess.run(["mount", *arguments], check=True, timeout=10)

    def add(self, name):
        with self._lock, self._file.open("a") as file:
            file.write(f" 127.0.0.1 {name}\n")

    @contextmanager
    def without(self, *names):
        self._mark(names, b"#")
        try:
            yield
        finally:
            self._mark(names, b" ")

    def _mark(self, names, mark):
        """Overwrite one byte, so that concurrent lookups never see a truncated file."""
        with self._lock, self._file.open("r+b") as file:
            text = file.read()
            for name in names:
                file.seek(text.index(f"127.0.0.1 {name}\n".encode()) - 1)
                file.write(mark)
