"""The meaning of the rows of the process list."""

import pytest

from services.mysql.clients.lock_holders import find_lock_holder
from services.mysql.clients.processes import parse_processes

_IDLE_AFTER_KILL_QUERY = {
    "Id": 7,
    "User": "backup",
    "Host": "a:1",
    "Command": "Killed",
    "Time": 9,
    "State": "",
}
_BLOCKED = {
    "Id": 8, "User": "app", "Host": "b:1", "Command": "Query", "Time": 5, "State": "Waiting for backup lock",
    "Info": "INSERT INTO t VALUES (1)",
}  # fmt: skip


@pytest.mark.parametrize(
    ("row", "may_hold"),
    [
        (_IDLE_AFTER_KILL_QUERY, True),
        (_BLOCKED, True),
        (_BLOCKED | {"Command": "Killed"}, False),
        (_BLOCKED | {"User": "orchestray"}, False),
        (_BLOCKED | {"User": "system user"}, False),
        (_BLOCKED | {"Command": "Binlog Dump GTID"}, False),
        (_BLOCKED | {"State": None, "Info": None, "Time": None}, False),  # an applier with its own account
    ],
)
def test_only_the_live_connections_of_other_programs_may_hold_a_lock(row, may_hold):
    (process,) = parse_processes([row])
    assert process.may_hold_lock("orchestray") is may_hold


async def test_a_lock_holder_is_found_although_mariadb_shows_it_as_killed():
    class Connection:
        async def query(self, sql, timeout):
            return [[{"user": "orchestray"}], [_IDLE_AFTER_KILL_QUERY, _BLOCKED]] if "SHOW" in sql else [[]]

    assert (await find_lock_holder(Connection(), timeout=1)).session == 7
