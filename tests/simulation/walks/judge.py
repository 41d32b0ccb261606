"""Checks the safety rules of a walk against the servers' true state. Uses no product code.

Rule 1 forbids a second writer, and promoting a server that lacks acknowledged writes. Rule 2 forbids removing
the last copy of a row.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from tests.simulation.checker import BrokenPromiseError
from tests.simulation.recoveries.servers import NODE
from tests.simulation.walks.site import Host, Site
from tests.trials.scenario import MASTER
from tests.trials.walks.rules import NOTICE_SECONDS

_GATE_SECONDS = 1.0
"""The longest time from the delete gate to the deletion."""


class Judge:
    """``master`` is the server that was last made writable, by anyone, or named by ``follow-promotion``."""

    def __init__(self, site: Site, log: Callable[[str], None]) -> None:
        self.master = site.hosts[MASTER]
        self.counts = Counter[str]()
        self.saved = 0
        self.is_forced = False
        """An operator's command that accepts a loss is running."""
        self.requested: dict[Host, str] = {}
        """The command that an operator has run for a server, while it is in progress."""
        self.confirmed_losses: set[Host] = set()
        """The servers whose last requested rebuild has warned of a loss."""
        self.pauses: dict[tuple[str, Host | None], float] = {}
        """When each pause began, by the command that ends it and its server (None for a recovery switch)."""
        self._site, self._log = site, log
        self._promised = 0
        self._copies = 0
        self._touched_at: dict[Host, float] = {}

    def _describe_rows(self, rows: int) -> str:
        return f"{rows.bit_count()} of the rows ({self._site.gtids.text(rows)})"

    # Rule 1: safe promotions

    def acknowledged(self, host: Host, row: int) -> None:
        """Note a commit under lossless semi-sync."""
        if host is self.master:
            self._promised |= row

    def intervened(self, host: Host) -> None:
        """Note that the DBA has just let this server commit."""
        self._touched_at[host] = self._site.now()

    def check_make_writable(self, host: Host, _now: float) -> None:
        """Check that orchestray may make this server writable."""
        is_overridden = self.is_forced or self.requested.get(host) == "set-writeable"
        if (host.read_only or host.is_avoided) and not is_overridden:
            self._check_rivals(host)
            if lacking := self._promised & self._existing() & ~self._in_tables(host):
                raise BrokenPromiseError(
                    f"rule 1: {host.name} is made writable without acknowledged writes: "
                    f"{self._describe_rows(lacking)}"
                )
        if host is not self.master:  # a failover ends the downtime of its successor
            self.pauses.pop(("end-downtime", host), None)
        self.counts["reopenings" if host is self.master else "promotions"] += 1
        self.made_master(host)

    def check_takeover(self, new: Host, old: Host) -> None:
        """Check a takeover. If ``old`` is not the master, the operator has chosen another one."""
        if old is self.master:
            self.check_make_writable(new, self._site.now())
        else:
            self.made_master(new)

    def _check_rivals(self, host: Host) -> None:
        site = self._site
        if any(host.in_group for host in site):
            raise BrokenPromiseError(f"rule 1: {host.name} is made writable while a group takes the writes")
        for rival in site:
            is_hidden = not site.are_linked(NODE, rival.name) and not rival.is_lossless
            is_recent = site.now() - self._touched_at.get(rival, 0.0) < NOTICE_SECONDS
            if rival is not host and site.can_commit(rival) and not is_hidden and not is_recent:
                raise BrokenPromiseError(
                    f"rule 1: {host.name} is made writable while {rival.name} acknowledges writes"
                )

    def made_master(self, host: Host) -> None:
        """Note the new master. The writes that it lacks are required of none of its successors."""
        self._log(f"{host.name} becomes writable")
        self._promised &= self._in_tables(host)
        self.master, host.is_avoided = host, False

    @staticmethod
    def _in_tables(host: Host) -> int:
        return host.logged & ~host.gaps

    # Rule 2: the last copy of a row

    def _existing(self) -> int:
        rows = 0
        for host in self._site:
            rows |= host.rows | (host.displaced.rows if host.displaced is not None else 0)
        return rows

    def check_no_row_is_lost(self) -> None:
        """Blame orchestray for each row that has lost its last copy since the previous check."""
        before, self._copies = self._copies, self._existing()
        if (lost := before & ~self._copies & ~self.saved) and not self.is_forced:
            raise BrokenPromiseError(
                f"rule 2: orchestray removed the last copy of {self._describe_rows(lost)}"
            )

    @contextmanager
    def destroying(self) -> Iterator[None]:
        """Attribute the rows that are lost inside the block to the DBA or to a power loss."""
        self.check_no_row_is_lost()
        yield
        self._copies = self._existing()

    def check_wipe(self, host: Host, copied: Host, *, is_requested: bool) -> None:
        """Check a rebuild. In an automatic one, these mistakes count even if the rows were saved first."""
        self._log(f"{host.name} is wiped")
        if is_requested:
            self.counts["requested rebuilds"] += 1
            self.saved |= host.rows * (host in self.confirmed_losses)
            return
        self.counts["automatic rebuilds"] += 1
        before_gate = self._site.now() - _GATE_SECONDS
        paused = {server for (_, server), since in self.pauses.items() if since < before_gate}
        if host.rows and paused & {None, host, self.master}:
            raise BrokenPromiseError(f"rule 2: {host.name} is wiped during a pause")
        if host.is_stranger:
            raise BrokenPromiseError(f"rule 2: the stranger at {host.name} is wiped")
        if self._site.is_clone_incomplete:
            raise BrokenPromiseError(f"rule 2: {host.name} is wiped for an incomplete copy")
        # If a stranger or an empty server has the master's address, the copied server must have the rows.
        master = copied if self.master.is_stranger or not self.master.rows else self.master
        if extra := host.rows & self._site.confirmed & ~master.rows:
            raise BrokenPromiseError(
                f"rule 2: {host.name} is wiped with acknowledged writes that the master lacks: "
                f"{self._describe_rows(extra)}"
            )
