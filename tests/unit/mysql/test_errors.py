"""Messages of MySQL errors, and the check outcome that each error maps to."""

from __future__ import annotations

import pytest

from services.model.instance import CheckOutcome
from services.model.keys import InstanceKey
from services.mysql.connection import Login, TlsFiles
from services.mysql.errors import ConnectError, LostError, StatementError, connect_outcome

KEY = InstanceKey("db1", 3306)


@pytest.mark.parametrize(
    ("errno", "outcome"),
    [
        (1045, CheckOutcome.DENIED),
        (1130, CheckOutcome.DENIED),
        (3118, CheckOutcome.DENIED),
        (3159, CheckOutcome.DENIED),
        (4151, CheckOutcome.DENIED),
        (1040, CheckOutcome.REJECTED),
        (1129, CheckOutcome.REJECTED),
        (1203, CheckOutcome.REJECTED),
        (9999, CheckOutcome.REJECTED),
    ],
)
def test_any_error_packet_counts_as_a_reply_from_the_server(errno: int, outcome: CheckOutcome) -> None:
    assert connect_outcome(errno) is outcome
    assert outcome.has_replied
    assert not outcome.is_connection_failure


def test_the_message_names_the_instance_and_the_fix() -> None:
    text = str(ConnectError(KEY, CheckOutcome.REJECTED, "Host is blocked", 1129))
    assert text.startswith("db1:3306: Host is blocked (")
    assert "mysqladmin flush-hosts" in text
    assert str(StatementError(KEY, "You have an error", 1064)) == "db1:3306: You have an error"


def test_a_timeout_is_distinguished_from_a_broken_connection() -> None:
    assert LostError(KEY, "x", timed_out=True).outcome is CheckOutcome.STALLED
    assert LostError(KEY, "x", timed_out=False).outcome is CheckOutcome.LOST


def test_a_login_never_shows_its_password() -> None:
    login = Login("orc", "hunter2", tls=TlsFiles(ca="/ca.pem"))
    assert "hunter2" not in repr(login)
    assert "hunter2" not in str(login)


def test_a_privilege_error_says_which_privilege_to_grant() -> None:
    need = (
        "Access denied; you need (at least one of) the SUPER, READ_ONLY ADMIN privilege(s) for this operation"
    )
    message = str(StatementError(KEY, need, 1227))
    assert message.endswith(" (GRANT READ_ONLY ADMIN ON *.* TO the account of MySQLTopologyUser)")
    assert "docs/start/servers.md" in str(StatementError(KEY, "Access denied", 1227))
    assert "CONNECTION_ADMIN" in str(StatementError(KEY, "You are not owner of thread 7", 1095))
