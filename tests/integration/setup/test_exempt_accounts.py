"""``orchestray setup`` revokes the privilege to write despite read_only, except from administrators."""

import re

import pymysql
import pytest

from services.sandbox.accounts import Account
from tests.integration.api.bare_clusters import ordinary_cluster
from tests.integration.setup.person import Person, assert_refused, at_terminal, run_unlogged
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.servers import connect

PASSWORD = "secret"


@pytest.fixture
def person(mariadbd, tmp_path):
    with ordinary_cluster(mariadbd, 1) as cluster:
        for user in ("wiki", "ops", "keeper@localhost"):
            cluster.topology.master.execute(f"GRANT ALL ON *.* TO {user} IDENTIFIED BY '{PASSWORD}'")
        cluster.synchronise()
        yield Person(cluster.topology, tmp_path)


def exempt_users(server):
    rows = server.query(
        "SELECT GRANTEE FROM information_schema.USER_PRIVILEGES WHERE PRIVILEGE_TYPE = 'READ_ONLY ADMIN'"
    )
    return {row["GRANTEE"].split("'")[1] for row in rows} & {"wiki", "ops", "keeper", "dba", "node", "stray"}


def assert_cannot_write(replica, user, *statements):
    with connect(replica, Account(user, PASSWORD)) as link, link.cursor() as cursor:
        for statement in statements:
            cursor.execute(statement)
        with pytest.raises(pymysql.OperationalError, match="1290"):
            cursor.execute("INSERT INTO app.written VALUES (1, 0)")


def test_only_the_accounts_that_are_no_administrators_lose_the_privilege(person):
    master, replica = person.topology.servers
    last_surveyed = max(master, replica, key=lambda server: server.key)
    run_unlogged(last_surveyed, f"GRANT ALL ON *.* TO stray IDENTIFIED BY '{PASSWORD}'")
    answers = person.answers[:-2]
    assert_refused(
        person, *answers, saying="pass --administrators .*: ops@%, orchestray@%, stray@%, wiki@%\n"
    )
    assert_refused(person, *answers, "--administrators", "opps", saying="names opps")

    person.complete("--administrators", "ops")

    for server in (master, replica):
        assert exempt_users(server) == {"ops", "keeper", "dba", "node"}
    assert replicates_from(replica, master)
    assert_cannot_write(replica, "wiki")


@pytest.mark.long
def test_it_asks_for_each_account(person):
    questions = [
        (f"Is {user}@% an admin", reply) for user, reply in (("ops", "y"), ("orchestray", ""), ("wiki", "n"))
    ]
    output = at_terminal(person.words(*person.answers[:-2]), questions)
    assert "--administrators ops@%" in output
    assert exempt_users(person.topology.master) == {"ops", "keeper", "dba", "node"}


@pytest.mark.long
def test_the_next_command_repeats_that_there_are_no_administrators(person):
    done = person.run(*person.answers[:-2], "--administrators", "none")
    assert re.search("orchestray setup .* --administrators none", done.stdout), done.stdout + done.stderr


@pytest.mark.long
def test_an_administrator_does_not_lose_the_privilege_with_a_shared_role(person):
    master, replica = person.topology.servers
    for server in (master, replica):
        run_unlogged(
            server,
            "REVOKE ALL ON *.* FROM wiki, ops",
            "CREATE ROLE everything",
            "GRANT ALL ON *.* TO everything",
            "GRANT everything TO wiki, ops",
        )
    grant = "GRANT READ_ONLY ADMIN ON *.* TO 'ops'@'%'"
    assert_refused(person, *person.answers, "--administrators", "ops", saying=grant.replace("*", r"\*"))
    for server in (master, replica):
        run_unlogged(server, grant)
    person.complete("--administrators", "ops")
    assert "ops" in exempt_users(replica)
    assert_cannot_write(replica, "wiki", "SET ROLE everything")
