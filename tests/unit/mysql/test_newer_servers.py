"""Behaviour of MariaDB 12 and 13 and of MySQL 26, according to their release notes."""

import re
import sqlite3
from contextlib import closing

import pytest

from services.config import Settings
from services.model.coordinates import BinlogCoordinates
from services.model.lossless import why_not_lossless
from services.mysql.channels.channel_options import parse_channel_options
from services.mysql.connection import Connection
from services.mysql.dialect import dialect_for
from services.node.publishing import Publishing
from services.planning.compatibility import ReplicationPolicy, why_settings_incompatible
from services.store.store import Store
from tests.unit.planning import builders


def test_innodb_binary_logs_are_ordered_and_never_lossless():
    early, late = BinlogCoordinates("binlog-000009.ibb", 700), BinlogCoordinates("binlog-000010.ibb", 0)
    assert early < late
    assert "binlog_storage_engine" in why_not_lossless(
        builders.master(self_coordinates=late, **builders.LOSSLESS)
    )


def test_mariadb_13_always_gets_a_connection_name():
    assert dialect_for("13.0.1-MariaDB").stop_replica == "STOP REPLICA ''"


def test_the_applier_version_is_copied_only_to_servers_that_have_it():
    options = parse_channel_options({"GTID_ONLY": "1", "APPLIER_VERSION": "2"})
    assert dialect_for("26.7.0").change_options(options).endswith("TO GTID_ONLY=1, APPLIER_VERSION=2")
    assert dialect_for("9.7.0").change_options(options).endswith("TO GTID_ONLY=1")


def test_a_replica_can_refuse_a_newer_source_despite_the_configuration():
    source, policy = builders.master(version="26.7.0"), ReplicationPolicy(lower_version_allowed=True)
    assert not why_settings_incompatible(builders.replica("a"), source, policy)
    assert "is OFF" in why_settings_incompatible(
        builders.replica("a", accepts_newer_source=False), source, policy
    )


class MariaDB12Connection:
    """Evaluates a SELECT with SQLite, in which ``read_only`` is the name of a level."""

    def __init__(self, level):
        self._variables = {"read_only": level, "version": "12.0.2-MariaDB"}

    async def query(self, sql, **_):
        sql = re.sub(r"@@(?:global\.)?(\w+)", lambda match: repr(self._variables[match[1]]), sql)
        with closing(sqlite3.connect(":memory:")) as database:
            database.row_factory = sqlite3.Row
            return [database.execute(sql).fetchall()]

    async def close(self):
        """Do nothing, because each query has its own database."""


@pytest.mark.parametrize("level", ["OFF", "ON", "NO_LOCK", "NO_LOCK_NO_ADMIN"])
async def test_mariadb_12_is_published_only_if_its_read_only_level_is_off(level, tmp_path, monkeypatch):
    async def connect(*_, **__):
        return MariaDB12Connection(level)

    monkeypatch.setattr(Connection, "open", connect)
    store = await Store.open(tmp_path / "store.db")
    try:
        publishing = Publishing(store, Settings, is_leader=lambda: True, report=lambda _: None)
        assert await publishing.masters.confirm(builders.key("m")) is (level == "OFF")
    finally:
        await store.close()
