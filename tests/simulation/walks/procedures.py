"""Follows a procedure from the manual on simulated servers. A command that fails is a violation."""

from __future__ import annotations

import asyncio
import re

from tests.simulation.checker import BrokenPromiseError
from tests.simulation.walks.commands import Commands
from tests.simulation.walks.dba import within
from tests.simulation.walks.site import Host
from tests.simulation.walks.world import WalkEnvironment
from tests.trials.walks.procedures import NEEDS_ACCEPT_LOSS, PROMOTE, RESTORE, SPLIT, ManualAction, lines_of

_REBUILD_SECONDS = 60
_TYPING_SECONDS = 0.3


async def run_procedure(
    name: str, world: WalkEnvironment, commands: Commands, master: Host, replicas: list[Host], backup: Host
) -> None:
    site, judge, dba, chosen = world.site, world.judge, world.dba, replicas[0]
    addresses = [host.key for host in (master, *replicas)]
    for line in lines_of(name, addresses):
        await asyncio.sleep(_TYPING_SECONDS)
        if line is ManualAction.STOP_MASTER:
            dba.take_down(master)
            chosen = max(replicas, key=lambda replica: replica.rows.bit_count())
            addresses[1:] = [chosen.key, *(host.key for host in replicas if host is not chosen)]
        elif line is ManualAction.AWAIT_REBUILDS:
            await within(_REBUILD_SECONDS, lambda: not world.node.is_busy)
        elif isinstance(line, ManualAction):
            host = master if line is ManualAction.RESTORE_MASTER else chosen
            dba.take_down(host)
            with judge.destroying():
                if host is master:
                    site.restore(host, backup, keeps_uuid=False)
                    host.forget_source()
                else:
                    site.copy_data(master, host, by_clone=False)
            await dba.boot(host)
        elif name == SPLIT and line.startswith("set-writeable"):
            dba.split_off.add(chosen)
            chosen.read_only, chosen.is_avoided = False, True  # it has other clients
        else:
            error = await commands.run(line)
            # The procedure gives those writes up anyway.
            if "the disk is full" in error or (name == RESTORE and NEEDS_ACCEPT_LOSS in error):
                error = await commands.run(f"{line} --accept-loss")
            if line.startswith("rejoin") and (
                rebuild := re.search(r"lacks: .*`orchestray -c (rebuild .+)`", error)
            ):
                error = await _rebuild_as_advised(commands, rebuild[1])  # as the manual says
            if error:
                raise BrokenPromiseError(f"rule 3: `{line}` fails in the procedure to {name}: {error}")
    if name == PROMOTE and not site.walk.is_managed:
        chosen.semi_sync = site.configured_semi_sync
        judge.intervened(chosen)


async def _rebuild_as_advised(commands: Commands, rebuild: str) -> str:
    """Run a rebuild. In a pair, its refusal first names the command that unblocks the master."""
    error = await commands.run(rebuild)
    if unblock := re.search(r"`orchestray -c (disable-semi-sync-master [^`]+)`", error):
        error = await commands.run(unblock[1]) or await commands.run(rebuild)
    return await commands.run(f"{rebuild} --accept-loss") if NEEDS_ACCEPT_LOSS in error else error
