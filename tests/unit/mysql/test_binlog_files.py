"""Finding the binary logs that contain given transactions, from each file's previous GTID set."""

from __future__ import annotations

from services.model.gtid import GtidSet
from services.mysql.binlogs.binlog_gtids import binlogs_containing

A = "3e11fa47-71ca-11e1-9e33-c80aa9429562"
B = "4e11fa47-71ca-11e1-9e33-c80aa9429562"


def gtids(text: str) -> GtidSet:
    return GtidSet.parse(text)


PREVIOUS = [
    ("log.1", gtids("")),
    ("log.2", gtids(f"{A}:1-10")),
    ("log.3", gtids(f"{A}:1-20,{B}:1-2")),
]
EXECUTED = gtids(f"{A}:1-20,{B}:1-3")


def test_every_file_with_any_of_the_transactions_is_returned() -> None:
    assert binlogs_containing(gtids(f"{B}:1-3"), PREVIOUS, EXECUTED) == ("log.2", "log.3")
    assert binlogs_containing(gtids(f"{B}:2"), PREVIOUS, EXECUTED) == ("log.2",)
    assert binlogs_containing(gtids(f"{B}:3"), PREVIOUS, EXECUTED) == ("log.3",)
    assert binlogs_containing(gtids(f"{A}:5-15"), PREVIOUS, EXECUTED) == ("log.1", "log.2")


def test_no_file_is_returned_for_transactions_that_are_in_no_log() -> None:
    assert binlogs_containing(gtids(f"{B}:9"), PREVIOUS, EXECUTED) == ()
    assert binlogs_containing(gtids(f"{B}:1"), [], EXECUTED) == ()
