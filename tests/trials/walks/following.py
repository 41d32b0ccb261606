"""Follows a procedure from the manual on real servers. A command that fails is a violation."""

from __future__ import annotations

from tests.trials.trial import within
from tests.trials.walks.operating import Operator
from tests.trials.walks.procedures import NEEDS_ACCEPT_LOSS, PROMOTE, RESTORE, SPLIT, ManualAction, lines_of
from tests.trials.walks.replication import most_advanced, run_sql
from tests.trials.walks.site import Site

_REBUILD_SECONDS = 90


def run_procedure(name: str, site: Site, operator: Operator, master: str, replicas: list[str]) -> None:
    addresses = [site[server].key for server in (master, *replicas)]
    chosen = replicas[0]
    for line in lines_of(name, addresses):
        if line is ManualAction.STOP_MASTER:
            site.take_down(master)
            chosen = most_advanced(site, replicas)
            addresses[1:] = [site[server].key for server in sorted(replicas, key=chosen.__ne__)]
        elif line is ManualAction.AWAIT_REBUILDS:
            within(_REBUILD_SECONDS, lambda: not operator.is_node_busy(), pause_seconds=0.2)
        elif line is ManualAction.RESTORE_MASTER:
            _restore(site, master)
        elif line is ManualAction.RESEED_REPLICA:
            site.take_down(chosen, cleanly=True)
            site.copy_from(master, chosen)
            run_sql(site, chosen, "STOP REPLICA", "RESET REPLICA ALL")
        elif name == SPLIT and line.startswith("set-writeable"):
            site.split_off.add(chosen)  # it stays read-only, because these clients write wherever they can
        elif not _run(operator, line, is_restore=name == RESTORE):
            site.evidence.failed_procedures.append(f"`{line}` fails in the procedure to {name}")
    if name == PROMOTE and not site.walk.is_managed and site.durability != "async":
        operator.run_command(f"enable-semi-sync-master -i {site[chosen].key}")


def _run(operator: Operator, line: str, *, is_restore: bool) -> bool:
    succeeded, output = operator.run(f"orchestray -c {line}") if operator.is_node_up else (False, "")
    if not succeeded and is_restore and NEEDS_ACCEPT_LOSS in output:
        return operator.run_command(f"{line} --accept-loss")
    return succeeded


def _restore(site: Site, name: str) -> None:
    site.take_down(name)
    site.restore(name, keeps_uuid=False)
    site[name].options["skip-slave-start"] = None
    site.boot(name)
    del site[name].options["skip-slave-start"]
    run_sql(site, name, "RESET REPLICA ALL")
