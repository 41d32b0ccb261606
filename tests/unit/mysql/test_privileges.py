"""Finding missing privileges in SHOW GRANTS output from MySQL 9.7 and MariaDB 10.5 to 11.8."""

from __future__ import annotations

import pytest

from services.mysql.privileges import (
    MARIADB_PRIVILEGES,
    MYSQL_PRIVILEGES,
    missing_privileges,
    required_privilege,
)

MYSQL = "9.7.4"
MARIADB = "10.11.18-MariaDB-0+deb12u1"
HASH = "*7B9EBEED26AA52ED10C0F549FA863F13C39E0209"

MYSQL_ALL = (
    "GRANT RELOAD, PROCESS, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO `o`@`%`",
    "GRANT CONNECTION_ADMIN,REPLICATION_SLAVE_ADMIN,SYSTEM_USER,SYSTEM_VARIABLES_ADMIN ON *.* TO `o`@`%`",
)
MARIADB_ALL = (
    "GRANT RELOAD, PROCESS, BINLOG MONITOR, CONNECTION ADMIN, READ_ONLY ADMIN, REPLICATION SLAVE ADMIN,"
    f" REPLICATION MASTER ADMIN, SLAVE MONITOR ON *.* TO `o`@`%` IDENTIFIED BY PASSWORD '{HASH}'",
)


SUPERUSER = "GRANT RELOAD, PROCESS, SUPER, REPLICATION SLAVE ON *.* TO `o`@`%`"
"""The grant that orchestrator's manual recommends."""


def missing_message(version: str, *texts: str) -> str:
    return str(missing_privileges(version, [{"Grants for o@%": text} for text in texts]) or "")


@pytest.mark.parametrize(
    ("version", "texts"),
    [
        (MYSQL, MYSQL_ALL),
        (MYSQL, ("GRANT ALL PRIVILEGES ON *.* TO 'o'@'%'",)),
        (MYSQL, (SUPERUSER, "GRANT SYSTEM_USER ON *.* TO `o`@`%`")),
        ("8.0.15", (SUPERUSER,)),  # SYSTEM_USER came later
        (MARIADB, MARIADB_ALL),
        (MARIADB, ('GRANT ALL PRIVILEGES ON *.* TO "o"@"%" WITH GRANT OPTION',)),
        (
            MARIADB,
            (
                "GRANT `r2` TO `o`@`%`",
                f"GRANT USAGE ON *.* TO `o`@`%` IDENTIFIED BY PASSWORD '{HASH}'",
                "GRANT `r` TO `r2`",
                MARIADB_ALL[0].replace("`o`@`%`", "`r`"),
                "SET DEFAULT ROLE `r2` FOR `o`@`%`",
            ),
        ),
    ],
)
def test_sufficient_grants_are_accepted(version: str, texts: tuple[str, ...]) -> None:
    assert missing_message(version, *texts) == ""


@pytest.mark.parametrize("version", ["5.6.51", "10.4.34-MariaDB"])
def test_nothing_is_reported_for_versions_without_failover_support(version: str) -> None:
    assert missing_message(version, "GRANT USAGE ON *.* TO `o`@`%`") == ""


def test_nothing_is_reported_if_the_grants_are_empty_or_unreadable() -> None:
    assert missing_message(MYSQL) == ""
    assert missing_message(MYSQL, "what some proxy says") == ""


def test_missing_privileges_are_listed_with_the_grant_statement() -> None:
    without = MYSQL_ALL[1].replace("REPLICATION_SLAVE_ADMIN,", "")
    name = "REPLICATION_SLAVE_ADMIN"
    assert missing_message(MYSQL, MYSQL_ALL[0], without) == f"{name}: GRANT {name} ON *.* TO `o`@`%`"
    every = ", ".join(privilege.name for privilege in MYSQL_PRIVILEGES)
    assert (
        missing_message(MYSQL, "GRANT USAGE ON *.* TO `o`@`%`") == f"{every}: GRANT {every} ON *.* TO `o`@`%`"
    )


def test_a_schema_level_grant_does_not_count() -> None:
    assert "RELOAD" in missing_message(MYSQL, "GRANT ALL PRIVILEGES ON `app`.* TO `o`@`%`", MYSQL_ALL[1])


@pytest.mark.parametrize(
    ("version", "missing"),
    [
        (MYSQL, "SYSTEM_USER"),
        ("8.0.41", "SYSTEM_USER"),
        ("10.5.23-MariaDB", "REPLICATION MASTER ADMIN"),
        ("10.10.7-MariaDB", "REPLICATION MASTER ADMIN"),
        (MARIADB, "REPLICATION MASTER ADMIN, READ_ONLY ADMIN"),
        (
            "11.8.9-MariaDB",
            "BINLOG MONITOR, SLAVE MONITOR, REPLICATION MASTER ADMIN, REPLICATION SLAVE ADMIN, "
            "READ_ONLY ADMIN, CONNECTION ADMIN",
        ),
    ],
)
def test_privileges_that_super_does_not_cover_are_reported(version: str, missing: str) -> None:
    assert missing_message(version, SUPERUSER) == f"{missing}: GRANT {missing} ON *.* TO `o`@`%`"


def test_a_role_that_is_not_active_is_mentioned() -> None:
    message = missing_message(MYSQL, *MYSQL_ALL[:1], "GRANT `r`@`%` TO `o`@`%`")
    assert message.startswith(
        "REPLICATION_SLAVE_ADMIN, SYSTEM_VARIABLES_ADMIN, CONNECTION_ADMIN, SYSTEM_USER: GRANT "
    )
    assert message.endswith(" (or set a role that grants it as a default role)")


def test_the_message_does_not_contain_the_password_hash() -> None:
    message = missing_message(MARIADB, f"GRANT USAGE ON *.* TO `o`@`%` IDENTIFIED BY PASSWORD '{HASH}'")
    assert all(privilege.name in message for privilege in MARIADB_PRIVILEGES)
    assert HASH not in message


@pytest.mark.parametrize(
    ("names", "wanted"),
    [
        ("SUPER, SLAVE MONITOR", "SLAVE MONITOR"),
        ("SUPER or SYSTEM_VARIABLES_ADMIN", "SYSTEM_VARIABLES_ADMIN"),
        ("REPLICATION SLAVE", "REPLICATION SLAVE"),
        ("SUPER", "SUPER"),
    ],
)
def test_the_required_privilege_is_parsed_from_an_access_denied_error(names: str, wanted: str) -> None:
    text = f"Access denied; you need (at least one of) the {names} privilege(s) for this operation"
    assert required_privilege(text) == wanted


def test_an_access_denied_error_may_name_no_privilege() -> None:
    assert required_privilege("Access denied") == ""
