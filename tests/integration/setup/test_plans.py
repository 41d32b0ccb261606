"""``setup`` and the steps that it names lead each cluster of the plan's tests to a clean ``check``."""

import pytest

from tests.integration.api.bare_clusters import await_replication, bare_cluster, ordinary_cluster
from tests.integration.setup.person import Person
from tests.support.mysql.writing_client import writing

pytestmark = pytest.mark.long
_BEFOREHAND = {"DurabilityPolicy": "lossless", "RejoinPolicy": "rebuild"}


def assert_complete(person, *flags):
    # The settings must survive a restart. Under a policy, only a node makes a replica acknowledge again.
    master, is_managed = person.topology.master, '"lossless"' in person.config.read_text()
    needs_node = is_managed and master.status(master.flavour.semi_sync_clients) != "0"
    for replica in () if needs_node else person.topology.replicas:
        replica.restart()
        await_replication(replica, person.client)
    checked = person.check(*flags)
    assert checked.returncode == 0 and "plan:" not in checked.stdout, checked.stdout
    before = person.state()
    answer = "--administrators", "orchestray"
    assert person.run(*answer, *flags).stdout.startswith("Nothing had to be changed."), person.printed[-1]
    assert person.state() == before
    rows = person.client.acknowledged[person.topology.master.port][:]
    assert rows == list(range(1, len(rows) + 1)), "a write failed"


@pytest.mark.parametrize(
    ("version", "replicas", "policy", "ending"),
    [
        *((version, 2, "from the plan", "whole") for version in ("5.7", "8.0", "9", "mariadb")),
        *((version, 1, "from the plan", "whole") for version in ("5.7", "mariadb")),
        *((version, 2, "declined", "whole") for version in ("5.7", "8.0", "9", "mariadb")),
        *((version, 2, "beforehand", "whole") for version in ("9", "mariadb")),
        *((version, 1, "from the plan", "killed") for version in ("5.7", "mariadb")),
        ("9", 2, "beforehand", "killed"),
        ("8.0", 2, "declined", "killed"),
    ],
)
def test_setup_prepares_a_bare_cluster_without_failed_writes(version, replicas, policy, ending, tmp_path):
    with (
        bare_cluster(version, replicas) as topology,
        writing([topology.master], topology.accounts.application) as client,
    ):
        person, flags = Person(topology, tmp_path, client), ["--manual-semi-sync"] * (policy == "declined")
        if policy == "beforehand":
            person.write_configuration(**_BEFOREHAND)

        person.complete(*flags, run=person.run_killed if ending == "killed" else None)

        assert ending == "whole" or len(person.printed) > 8
        scripts = person.config.with_name("scripts").glob(f"*{topology.master.port}*")
        assert not [path for path in scripts if "read_only = ON" in path.read_text()], "no node runs yet"
        assert ("DurabilityPolicy" in person.config.read_text()) is (policy != "declined")
        assert topology.master.options[topology.master.flavour.read_only.replace("-", "_")] == "ON"
        assert_complete(person, *flags)


@pytest.mark.parametrize("replicas", [1, 2])
@pytest.mark.parametrize("policy", [None, "unmanaged", "lossless"])
def test_semi_sync_stays_on_when_setup_stops_for_a_restart(replicas, policy, tmp_path):
    with (
        bare_cluster("mariadb", replicas, grants=()) as topology,
        writing([topology.master], topology.accounts.application) as client,
    ):
        for replica in topology.replicas:
            replica.execute("SET GLOBAL rpl_semi_sync_slave_enabled = ON", "STOP SLAVE", "START SLAVE")
        topology.master.execute(
            "SET GLOBAL rpl_semi_sync_master_timeout = 18446744073709551615",
            "SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC",
            "SET GLOBAL rpl_semi_sync_master_enabled = ON",
        )
        person = Person(topology, tmp_path, client)
        person.write_configuration(**({"DurabilityPolicy": policy} if policy else {}))

        stopped = person.run(*person.answers)
        assert stopped.returncode == 3 and topology.master.status("Rpl_semi_sync_master_status") == "ON"
        person.follow(stopped.stdout)
        person.complete()

        assert [replica.variable("log_slave_updates") for replica in topology.replicas] == ["1"] * replicas
        assert topology.master.status("Rpl_semi_sync_master_status") == "ON"
        if (replicas, policy) != (1, "unmanaged"):  # no plan can protect that pair
            assert (checked := person.check()).returncode == 0, checked.stdout


_BY_HAND = {"semi_sync": "lossless"}
_UNMANAGED = {"DurabilityPolicy": "unmanaged"}
_TWO_ACKNOWLEDGE = {
    "rpl-semi-sync-source-wait-for-replica-count": "2",
    "rpl-semi-sync-source-timeout": "10000",
}
_PERSISTED = ("SET PERSIST read_only = OFF", "SET PERSIST_ONLY rpl_semi_sync_source_timeout = 1000")


@pytest.mark.parametrize(
    ("binary", "replicas", "spec", "keys", "statements"),
    [
        *((binary, count, {}, {}, ()) for binary in ("mysqld", "mariadbd") for count in (1, 2)),
        *((binary, 2, _BY_HAND, {}, ()) for binary in ("mysqld", "mariadbd")),
        *((binary, 2, _BY_HAND, {"DurabilityPolicy": "lossless"}, ()) for binary in ("mysqld", "mariadbd")),
        ("mysqld", 2, _BY_HAND | {"options": _TWO_ACKNOWLEDGE}, _UNMANAGED, ()),
        ("mysqld", 2, _BY_HAND, _UNMANAGED, _PERSISTED),
        ("mysqld", 2, _BY_HAND, {}, ("SET PERSIST rpl_semi_sync_source_enabled = ON",)),
        ("mariadbd", 2, _BY_HAND | {"options": {"init-rpl-role": "SLAVE"}}, {}, ()),
        ("mariadbd", 2, {"below_last": 1}, {}, ()),
    ],
)
def test_setup_prepares_a_cluster_that_has_gtids(request, binary, replicas, spec, keys, statements, tmp_path):
    with (
        ordinary_cluster(request.getfixturevalue(binary), replicas, **spec) as cluster,
        writing([cluster.topology.master], cluster.topology.accounts.application) as client,
    ):
        cluster.topology.master.execute("DO 0", *statements)
        person = Person(cluster.topology, tmp_path, client)
        person.write_configuration(**keys)
        person.complete()
        assert_complete(person)
