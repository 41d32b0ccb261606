"""A failed restart of an IO thread is recorded only if it shows that restarts break replication."""

from types import SimpleNamespace

import pytest

from services.changes.environment import ChangeState
from services.changes.step_errors import StepFailedError
from services.changes.steps.reconnects import expecting_reconnect
from services.model.instance import CheckOutcome, ThreadState
from services.planning.semi_sync.reconnecting import reconnect_step
from tests.support.changes.fakes import MemoryCluster
from tests.unit.planning.builders import master, replica


@pytest.mark.parametrize(
    ("source_outcome", "receiver", "errno", "is_recorded"),
    [
        pytest.param(CheckOutcome.OK, ThreadState.RUNNING, 0, True, id="it was replicating"),
        pytest.param(CheckOutcome.OK, ThreadState.OTHER, 1045, False, id="it was already failing"),
        pytest.param(CheckOutcome.REFUSED, ThreadState.RUNNING, 0, False, id="its source is down"),
    ],
)
async def test_which_failed_restart_is_recorded(source_outcome, receiver, errno, is_recorded):
    source = master(last_check_outcome=source_outcome)
    server = replica("a", receiver_state=receiver, last_io_errno=errno)
    state = ChangeState(before={source.key: source, server.key: server})
    env, step = SimpleNamespace(state=state, cluster=MemoryCluster([])), reconnect_step(server)

    with pytest.raises(StepFailedError):
        async with expecting_reconnect(step, env):
            raise StepFailedError(step, "access denied")

    assert env.cluster.failed_reconnects == ([server.key] if is_recorded else [])
