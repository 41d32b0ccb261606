"""The few words for a replication thread's error."""

import pytest

from services.analysis.replication_errors import applier_error, means_different_data, receiver_error
from tests.unit.analysis.builders import server


@pytest.mark.parametrize(
    ("number", "text", "ending"),
    [
        (1593, "master and slave have equal MariaDB server ids", "same server_id"),
        (1593, "master and slave have equal MySQL server UUIDs", "same server_uuid"),
        (13117, "source and replica have equal MySQL server ids", "same server_id"),
        (1593, "Failed to run 'after_queue_event' hook", "a fatal error"),
    ],
)
def test_a_fatal_error_is_named_by_its_text(number, text, ending):
    assert receiver_error(server("a", "m", last_io_errno=number, last_io_error=text)).endswith(ending)


@pytest.mark.parametrize("number", [1677, 13146])
def test_a_column_of_another_type_is_different_data(number):
    replica = server("a", "m", last_sql_errno=number, last_sql_error="Column 1 cannot be converted")
    assert means_different_data(replica) and applier_error(replica) == "column type mismatch"
