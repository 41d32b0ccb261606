"""Backups have one format for all backends."""

import pytest

from services.leadership.replicated_store.backup import (
    BackupError,
    create_backup,
    read_backup,
    restore_backup,
    write_backup,
)
from services.model.keys import InstanceKey
from services.store.clusters import StoredCluster
from services.store.store import Store

OLD, NEW = InstanceKey("db1", 3306), InstanceKey("db2", 3306)


async def test_a_backup_moves_the_state_to_sqlite_and_back(store, tmp_path):
    await store.instances.add([OLD])
    await store.clusters.create(StoredCluster(id="a" * 32, master_key=OLD))
    before = await store.database.read(create_backup)
    write_backup(before, tmp_path / "backup")
    await store.instances.add([NEW])

    other = await Store.open(tmp_path / "other.db")
    try:
        for target in (other, store):
            await target.database.write(
                lambda connection: restore_backup(connection, read_backup(tmp_path / "backup"), 40)
            )
            after = await target.database.read(create_backup)
            assert (after.state, after.term, after.servers) == (before.state, 40, 1)
    finally:
        await other.close()
    assert (tmp_path / "backup").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("backend", ["sqlite"], indirect=True)
@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda data: data[:-1], "checksum mismatch"),
        (lambda data: data[:-5] + bytes([data[-5] ^ 1]) + data[-4:], "checksum mismatch"),
        (lambda data: b"", "not written by"),
        (lambda data: b"SQLite format 3\0" + data, "not written by"),
    ],
)
async def test_a_damaged_backup_is_refused(store, tmp_path, damage, message):
    file = tmp_path / "backup"
    write_backup(await store.database.read(create_backup), file)
    file.write_bytes(damage(file.read_bytes()))
    with pytest.raises(BackupError, match=message):
        read_backup(file)
