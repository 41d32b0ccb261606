"""A member counts as behind unless it recently had the leader's state."""

from services.leadership.raft.state import CatchUpTracker


def test_a_snapshot_does_not_make_a_new_member_current():
    progress = CatchUpTracker()
    progress.note(applied=500, committed=0, now=100.0)
    assert progress.is_behind(100.0)
    progress.note(applied=600, committed=900, now=100.1)
    assert progress.is_behind(100.1)
    progress.note(applied=900, committed=900, now=103.0)
    assert not progress.is_behind(103.0)


def test_a_partitioned_member_is_behind_as_soon_as_it_learns_of_changes():
    progress = CatchUpTracker()
    progress.note(applied=10, committed=10, now=100.0)
    assert not progress.is_behind(160.0)
    progress.note(applied=10, committed=80, now=160.0)
    assert progress.is_behind(160.0)


def test_a_member_that_keeps_up_with_constant_changes_is_not_behind():
    progress = CatchUpTracker()
    progress.note(applied=1, committed=1, now=100.0)
    for index in range(1, 100):
        progress.note(applied=index, committed=index + 1, now=100.0 + index / 10)
        assert not progress.is_behind(100.0 + index / 10)


def test_reaching_an_old_target_does_not_hide_a_backlog():
    progress = CatchUpTracker()
    progress.note(applied=0, committed=100, now=100.0)
    progress.note(applied=100, committed=400, now=110.0)
    assert progress.is_behind(110.0)
