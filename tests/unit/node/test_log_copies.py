"""Tests the forwarding of events and audit entries to a file and to syslog."""

from __future__ import annotations

import socket

import pytest

from services.config import from_mapping
from services.model.keys import InstanceKey
from services.model.records.recoveries import AuditEntry
from services.node import log_copies
from services.node.log_copies import LogForwarder
from services.store.store import Store

ENTRY = AuditEntry(
    at="2026-01-02T03:04:05Z", type="relocate", instance=InstanceKey("db1", 3306), message="a\nb"
)
LINE = "2026-01-02 03:04:05\trelocate\tdb1\t3306\t[orders]\ta b"


@pytest.fixture
async def store(tmp_path):
    opened = await Store.open(tmp_path / "store.db")
    yield opened
    await opened.close()


def make_forwarder(store, tmp_path, **keys) -> LogForwarder:
    settings = from_mapping(keys).settings
    return LogForwarder(store.audit, lambda: settings, tmp_path / "position", lambda _: "orders")


async def test_each_audit_entry_reaches_the_file_once_despite_restarts_and_errors(store, tmp_path) -> None:
    file = tmp_path / "logs" / "audit.log"
    first = make_forwarder(store, tmp_path, AuditLogFile=str(file))
    await store.audit.add(ENTRY)
    await first.copy_audit()
    assert first.problems == (f"AuditLogFile: {file}: No such file or directory; make it writable",)
    file.parent.mkdir()
    await first.copy_audit()
    assert (file.read_text(), first.problems) == (f"{LINE}\n", ())
    await store.audit.add(ENTRY)
    await make_forwarder(store, tmp_path, AuditLogFile=str(file)).copy_audit()
    assert file.read_text().splitlines() == [LINE, LINE]


async def test_events_and_the_audit_reach_syslog(store, tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(log_copies, "SYSLOG", "log")
    forwarder = make_forwarder(store, tmp_path, EnableSyslog=True, AuditToSyslog=True)
    forwarder.event("recovery", "lost")
    assert "start a syslog daemon" in forwarder.problems[0]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as daemon:
        daemon.bind("log")
        daemon.settimeout(20)
        forwarder.event("recovery", "db2 is the master")
        await store.audit.add(ENTRY)
        await forwarder.copy_audit()
        assert daemon.recv(999) == b"<30>orchestray: recovery: db2 is the master"
        assert daemon.recv(999).decode() == f"<30>orchestray: {LINE}"
    assert forwarder.problems == ()
