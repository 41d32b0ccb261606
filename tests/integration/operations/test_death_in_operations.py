"""A master that dies after any statement of an operation is replaced, and no acknowledged write is lost."""

from contextlib import suppress
from itertools import count

import pytest

from services.changes.errors import ChangeRefusedError
from services.mysql.session import FencedSession
from tests.support.changes.operation_runner import operation_runner
from tests.support.mysql.server_state import replicates_from
from tests.support.mysql.writing_client import writing

pytestmark = pytest.mark.long


@pytest.mark.parametrize(
    "command",
    [
        "graceful-master-takeover 0 1",
        "relocate 2 1",
        "restart-replica 1",
        "make-co-master 1",
        "delay-replication 2",
    ],
)
async def test_no_write_is_lost_if_the_master_dies_after_any_statement_of_an_operation(
    make_cluster, tmp_path, command
):
    for statement in count(1):
        harness, folder = make_cluster(semi_sync="lossless"), tmp_path / str(statement)
        folder.mkdir()
        with writing(harness.topology.servers, harness.topology.accounts.application) as client:
            async with operation_runner(harness.topology, folder) as operate:
                if not await _kill_master_during(operate, harness, command, statement):
                    break
                await _assert_recovered(operate.node, harness, client)
        harness.topology.stop()
    assert statement > 1


async def _kill_master_during(operate, harness, command, fatal_statement):
    name, *numbers = command.split()
    subject, *other = (harness.topology.servers[int(number)] for number in numbers)
    send, sent = FencedSession._guarded, count(1)

    async def send_and_kill(session, statements, *arguments, **more):
        rows = await send(session, statements, *arguments, **more)
        if next(sent) == fatal_statement:
            (master,) = harness.writable() or [harness.master]
            print(f"killing {master} after statement {fatal_statement}: {statements[0][:60]}")
            master.kill()
        return rows

    with pytest.MonkeyPatch.context() as patch, suppress(ChangeRefusedError):
        patch.setattr(FencedSession, "_guarded", send_and_kill)
        await operate(
            name,
            subject,
            *(server.key for server in other),
            argument="0" if name == "delay-replication" else "",
        )
    return not all(server.is_running for server in harness.topology.servers)


async def _assert_recovered(node, harness, client):
    await node.until(harness.writable, 30)
    (master,) = harness.writable()
    before = len(client.acknowledged[master.port])
    await node.until(lambda: len(client.acknowledged[master.port]) > before)
    (replica,) = (server for server in harness.topology.servers if server.is_running and server is not master)
    await node.until(lambda: replicates_from(replica, master))
    assert not client.missing_on(master)
