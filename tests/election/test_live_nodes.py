"""A node is alive while its counter keeps changing, as timed by the reader's clock."""

from __future__ import annotations

from dataclasses import replace

from services.leadership.election.node_heartbeat import ALIVE_SECONDS, GONE_SECONDS, LiveNodes
from services.store.nodes import NodeRow

ME = NodeRow(node_id="me", host="m", token="", uri="", version="", backend="", counter=1)
OTHER = replace(ME, node_id="it", host="i")


def ids(rows: tuple[NodeRow, ...]) -> list[str]:
    return [row.node_id for row in rows]


def with_counter(row: NodeRow, counter: int) -> NodeRow:
    return replace(row, counter=counter)


def test_a_node_is_not_alive_until_its_counter_changes() -> None:
    others = LiveNodes("me")
    others.update([ME, with_counter(OTHER, 900)], 10.0)
    assert others.living(10.0) == ()
    assert others.row_of("it") == with_counter(OTHER, 900)
    others.update([ME, with_counter(OTHER, 901)], 11.0)
    assert others.living(11.0) == (with_counter(OTHER, 901),)


def test_a_node_whose_counter_stops_changing_is_not_alive() -> None:
    others = LiveNodes("me")
    for counter in (1, 2):
        others.update([with_counter(ME, counter), with_counter(OTHER, counter)], float(counter))
    for second in range(3, 9):
        others.update([with_counter(ME, second), with_counter(OTHER, 2)], float(second))
        assert ids(others.living(float(second))) == (["it"] if second <= 2 + ALIVE_SECONDS else [])
    others.update([ME, with_counter(OTHER, 1)], 9.0)  # a restored store: a decrease is a change too
    assert ids(others.living(9.0)) == ["it"]


def test_no_node_is_alive_if_the_reader_stops_reading() -> None:
    others = LiveNodes("me")
    others.update([OTHER], 1.0)
    others.update([with_counter(OTHER, 2)], 2.0)
    assert others.living(2.0 + ALIVE_SECONDS + 0.1) == ()


def test_a_node_whose_row_was_deleted_is_forgotten() -> None:
    others = LiveNodes("me")
    others.update([OTHER], 1.0)
    others.update([with_counter(OTHER, 2)], 2.0)
    others.update([ME], 2.5)
    assert others.living(2.5) == ()
    assert others.row_of("it") is None


def test_long_inactive_nodes_except_the_local_node_are_listed_for_removal() -> None:
    others = LiveNodes("me")
    others.update([ME, OTHER], 0.0)
    assert others.gone(GONE_SECONDS) == ()
    assert others.gone(GONE_SECONDS + 1) == ("it",)
