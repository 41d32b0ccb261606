"""Updating an instance from the previous poll gives the same result as building it from scratch."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.mysql.polling.instance_from_answers import Answers, DiscoveryPolicy, instance_from_poll
from services.mysql.polling.poll_queries import Topic
from tests.unit.mysql.recorded import SERVERS, recorded_results

KEY = InstanceKey("a", 3306)
_MAY_BE_EMPTY = {
    Topic.CHANNELS,
    Topic.LOG,
    Topic.PLUGINS,
    Topic.GROUP,
    Topic.DUMPS,
    Topic.SOURCES,
    Topic.APPLIERS,
}
"""Topics that may have no rows on any server."""
_RECORDED = {server: recorded_results(server) for server in SERVERS}
_CHANGES: tuple[tuple[Topic, dict[str, Any]], ...] = (
    (Topic.VARIABLES, {"server_id": 8}),
    (Topic.VARIABLES, {"read_only": 0, "gtid_executed": ""}),
    (Topic.CHANNELS, {"Replicate_Ignore_Server_Ids": "7"}),
    (Topic.CHANNELS, {"Source_Host": "elsewhere", "Master_Host": "elsewhere"}),
    (Topic.CHANNELS, {"Read_Source_Log_Pos": 4711, "Read_Master_Log_Pos": 4711, "Relay_Log_Space": 5}),
    (Topic.CHANNELS, {"Seconds_Behind_Source": 9, "Seconds_Behind_Master": 9, "Gtid_IO_Pos": "0-1-99"}),
    (Topic.SETTINGS, {"server_uuid": "another"}),
    (Topic.SETTINGS, {"version": "5.5.5"}),
    (Topic.REGISTERED, {"Port": 3307}),
    (Topic.LOG, {"Position": 999}),
    (Topic.STATUS, {"Uptime": "13"}),
    (
        Topic.STATUS,
        {"Uptime": "14", "Rpl_semi_sync_master_clients": "1", "Rpl_semi_sync_source_clients": "1"},
    ),
)


@given(
    st.sampled_from(sorted(SERVERS)),
    st.lists(st.sampled_from(_CHANGES) | st.sampled_from(sorted(_MAY_BE_EMPTY)) | st.none(), max_size=8),
)
def test_an_incremental_update_equals_a_full_read(server: str, steps: list[Any]) -> None:
    answers: Answers = _RECORDED[server]
    policy = DiscoveryPolicy()
    last: tuple[Answers, Instance] | None = None
    started_at = instance_from_poll(KEY, answers, policy).started_at  # fixed while a connection lasts
    for step in (None, *steps):
        if isinstance(step, Topic):
            answers = {**answers, step: []}
        elif step is None:  # reset to the recorded results
            answers = _RECORDED[server]
        else:
            topic, changes = step
            rows = answers.get(topic, [])
            answers = {**answers, topic: [row | _changes_for_row(row, changes) for row in rows]}
        instance = instance_from_poll(KEY, answers, policy, last)
        assert instance == replace(instance_from_poll(KEY, answers, policy), started_at=started_at)
        last = answers, instance


@pytest.mark.parametrize("server", SERVERS)
def test_a_change_in_any_column_of_the_replica_status_is_noticed(server):
    answers = _RECORDED[server]
    last = answers, instance_from_poll(KEY, answers)
    for row in answers[Topic.CHANNELS]:
        for column in row:
            changed = {**answers, Topic.CHANNELS: [row | {column: "77"}]}
            assert instance_from_poll(KEY, changed, last=last) == instance_from_poll(KEY, changed), column


def _changes_for_row(row: dict[str, Any], changes: dict[str, Any]) -> dict[str, Any]:
    if row.get("Variable_name") in changes:
        return {"Value": changes[row["Variable_name"]]}
    return {name: value for name, value in changes.items() if name in row}


@pytest.mark.parametrize("server", SERVERS)
def test_string_values_are_read_like_numbers(server: str) -> None:
    """A poll returns every value as a string."""
    answers = _RECORDED[server]
    texts: Answers = {
        topic: [{name: None if value is None else str(value) for name, value in row.items()} for row in rows]
        for topic, rows in answers.items()
    }
    assert instance_from_poll(KEY, texts) == instance_from_poll(KEY, answers)
