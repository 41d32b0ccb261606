"""A host that lacks a TLS file holds a copy in memory."""

import os
from pathlib import Path

from services.host import tls_files


def test_a_copy_needs_no_memfd_create_in_python(tmp_path, monkeypatch):
    monkeypatch.delattr(os, "memfd_create", raising=False)
    monkeypatch.setattr(tls_files, "_copies", {})
    missing = str(tmp_path / "server.key")
    tls_files.install_copies({missing: b"key"})
    copy = Path(tls_files.local_path(missing))
    assert copy.read_bytes() == b"key" and str(copy.readlink()).startswith("/memfd:")
    assert not os.get_inheritable(int(copy.name)) and not list(tmp_path.iterdir())
    os.close(int(copy.name))
