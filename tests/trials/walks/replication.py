"""What a DBA does to replication by hand, with SQL."""

from __future__ import annotations

from collections.abc import Iterable

from tests.trials.trial import within
from tests.trials.walks import rows
from tests.trials.walks.observer import UNREACHABLE
from tests.trials.walks.site import Site

_PATIENCE_SECONDS = 4


class GivenUpError(Exception):
    """The state of the cluster does not allow the event, or the rest of it."""


class NoServerError(GivenUpError):
    """No server is up in the role that the event needs, so it has not begun."""


def require(condition: object, otherwise: str) -> None:
    if not condition:
        raise GivenUpError(otherwise)


def run_sql(site: Site, name: str, *statements: str) -> None:
    site.note(f"on {name}: {'; '.join(statements)}")
    patience = f"SET SESSION lock_wait_timeout = {_PATIENCE_SECONDS}"
    site[name].execute(patience, *map(site.dialect, statements), timeout_seconds=2 * _PATIENCE_SECONDS)


def set_read_only(site: Site, name: str) -> None:
    run_sql(site, name, f"SET GLOBAL {site.flavour.read_only.replace('-', '_')} = 1")


def make_master(site: Site, name: str) -> None:
    """Make the server writable, once the DBA has checked that no other master is."""
    states = site.observer.read_states()
    rivals = [other for other, state in states.items() if state.writable and other != name]
    require(set(rivals) <= site.clients.avoided | site.strangers, f"{', '.join(rivals)} is writable")
    if not site.walk.is_managed and site.durability != "async":
        run_sql(site, name, "SET GLOBAL rpl_semi_sync_source_enabled = 1")
    site.observer.intervene(name)
    run_sql(site, name, "SET GLOBAL read_only = 0")
    site.split_off.discard(name)
    site.observer.promoted(name, "DBA")


def detach(site: Site, name: str) -> None:
    set_read_only(site, name)
    site.split_off.add(name)
    with site.observer.destroying(name):
        run_sql(site, name, "STOP REPLICA", "RESET REPLICA ALL")
        site.observer.read_states()


def attach(site: Site, name: str, source: str) -> bool:
    """Point the server at the source, unless it has extra rows. Return whether it replicates."""
    if rows.in_logs(site[name], "binlog") - site.observer.copies([source]):
        site.note(f"{name} has rows that {source} lacks")
        return False
    account = site.accounts.replication
    change = site.flavour.change_source.format(
        host=site[source].host, port=site[source].port, user=account.user, password=account.password
    )
    site.split_off.add(name)
    with site.observer.destroying(name):
        run_sql(site, name, "STOP REPLICA", "SET GLOBAL rpl_semi_sync_source_enabled = 0")
        if not site[name].query("SHOW DATABASES LIKE 'app'"):
            run_sql(site, name, f"SET GLOBAL server_id = {site.renumber(name)}")
        if site.is_mariadb and site[name].variable("gtid_binlog_pos"):
            run_sql(site, name, "SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos")
        site.note(f"on {name}: replicate from {source}")
        site[name].execute(change, site.flavour.start_replica)
    site.observer.intervene(source)
    return replicates_soon(site, name)


def attach_or_copy(site: Site, name: str, source: str) -> None:
    wanted = rows.in_tables(site[source], [rows.WRITTEN])
    if not (attach(site, name, source) and has_applied(site, name, wanted)):
        site.take_down(name)
        site.copy_from(source, name)
        run_sql(site, name, "STOP REPLICA", "RESET REPLICA ALL")
        attach(site, name, source)


def replicates_soon(site: Site, name: str) -> bool:
    def both_threads_run() -> bool:
        try:
            state = site.state(name)
        except UNREACHABLE:
            return False
        return state.io_running and state.sql_running

    return within(_PATIENCE_SECONDS, both_threads_run, pause_seconds=0.2)


def most_advanced(site: Site, names: Iterable[str]) -> str:
    """Return the replica that has received most, once it has applied all of it."""
    best = max(names, key=lambda name: len(site.observer.copies([name])))
    has_applied(site, best, rows.in_logs(site[best], "relay"))
    return best


def has_applied(site: Site, name: str, wanted: frozenset[int]) -> bool:
    return within(_PATIENCE_SECONDS, lambda: wanted <= site.observer.table_rows([name]), pause_seconds=0.2)
