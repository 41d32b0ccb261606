"""Which dump threads of a master belong to no known replica."""

import pytest

from services.model.instance import Instance
from services.model.keys import NO_KEY, InstanceKey
from services.model.reported_replica import DumpThread, ReportedReplica
from services.model.topology.outside_readers import outside_readers

MASTER = InstanceKey("m", 3306)


def readers(threads, source=MASTER, **facts):
    members = [
        Instance(key=InstanceKey(host, 3306), server_id=number, master_key=source, replication_user="repl")
        for number, host in enumerate("ab", 1)
    ]
    master = Instance(
        key=MASTER,
        dump_threads=tuple(DumpThread(*reversed(thread.split("@"))) for thread in threads.split()),
        registered_replicas=tuple(ReportedReplica(server_id=member.server_id) for member in members),
        **facts,
    )
    return " ".join(outside_readers(master, members))


@pytest.mark.parametrize(
    ("threads", "expected"),
    [
        ("repl@a repl@b", ""),
        ("repl@nat repl@nat", ""),
        ("repl@nat1 repl@nat2", ""),
        ("repl@a repl@b cdc@a", "cdc@a"),
        ("repl@a repl@b repl@c", "repl@c"),
        ("repl@a repl@a repl@b", "repl@a"),
        ("repl@a repl@c repl@nat", "repl@c repl@nat"),
    ],
)
def test_each_replica_accounts_for_one_thread(threads, expected):
    assert readers(threads) == expected


def test_the_lingering_threads_of_moved_and_reconnecting_replicas_are_no_readers():
    assert readers("repl@a repl@b", source=NO_KEY) == ""
    assert readers("repl@a repl@a repl@b cdc@c", is_unlisted_new=True) == "cdc@c"
