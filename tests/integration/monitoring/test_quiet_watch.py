"""A watcher of a quiet server keeps its intervals, and notices changes and failures as soon as any other."""

from contextlib import ExitStack, asynccontextmanager
from dataclasses import replace

import pytest

from services.model.instance import CheckOutcome
from services.mysql.connection import Login
from services.mysql.login import TlsFiles
from services.mysql.polling.progress_reader import ProgressReader
from services.mysql.polling.reply_pattern import ReplyPattern
from services.mysql.watching.pacer import Pacer, Turn
from services.mysql.watching.watcher import Watcher, WatchPolicy
from services.sandbox.topology import TopologySpec
from tests.support.hosts.certificates import Authority
from tests.support.hosts.distant_hosts import distant_namespaces
from tests.support.hosts.namespaces import why_no_namespaces
from tests.support.mysql.hosted_servers import HostedTopology
from tests.support.waiting import wait_until_async

POLICY = WatchPolicy(poll=0.05, heartbeat=20.0, connect_timeout=20.0, read_timeout=20.0)


class Watched:
    def __init__(self, key, login, policy, pacer=None):
        self.full, self.quiet = [], []
        self.watcher = Watcher(
            key, login, policy, self.full.append, pacer=pacer, report_quiet=self.quiet.append
        )

    async def more_quiet_polls(self, number=3):
        wanted = len(self.quiet) + number
        await wait_until_async(
            lambda: len(self.quiet) >= wanted, 30, lambda: f"quiet polls: {self.full[-2:]}"
        )

    async def report(self, condition, seconds=20):
        return await wait_until_async(lambda: condition(self.full[-1]) and self.full[-1], seconds, "a report")


@asynccontextmanager
async def watching(topology, key, policy=POLICY, pacer=None, tls=None):
    account = topology.accounts.orchestray
    watched = Watched(key, Login(account.user, account.password, tls), policy, pacer)
    watched.watcher.start()
    try:
        await watched.more_quiet_polls()
        yield watched
    finally:
        await watched.watcher.stop()


async def test_a_replica_is_quiet_until_its_state_changes_or_a_check_is_requested(make_each_topology):
    topology = make_each_topology(replicas=1)
    (replica,) = topology.replicas
    async with watching(topology, replica.key) as watched:
        before, reports = watched.quiet[-1].progress, len(watched.full)
        topology.master.execute("CREATE DATABASE moving")
        await wait_until_async(
            lambda: watched.quiet[-1].progress.exec_coordinates > before.exec_coordinates, 20, "progress"
        )
        assert len(watched.full) <= reports + 1
        watched.watcher.check_now()
        await watched.report(lambda seen: seen.is_awaited)
        await watched.more_quiet_polls()
        replica.execute("STOP REPLICA SQL_THREAD")
        await watched.report(lambda seen: not seen.instance.replication_running)
        await watched.more_quiet_polls()
        assert not watched.quiet[-1].base.instance.replication_running
        assert {seen.outcome for seen in watched.full} == {CheckOutcome.OK}


@pytest.mark.long
async def test_heartbeats_of_a_quiet_master_notice_a_change_of_semi_sync_and_a_hang(make_each_topology):
    topology = make_each_topology(replicas=1, semi_sync="lossless")
    account, master = topology.accounts.orchestray, topology.master
    policy = WatchPolicy(poll=3.0, heartbeat=0.3, connect_timeout=20.0, read_timeout=20.0)
    watched = Watched(master.key, Login(account.user, account.password), policy)
    watched.watcher.start()
    try:
        await watched.more_quiet_polls(1)
        names, polls = watched.full[-1].instance.semi_sync_source_names, len(watched.quiet)
        master.execute(f"SET GLOBAL {names.timeout} = 12345")
        await watched.report(
            lambda seen: seen.instance and seen.instance.semi_sync_master_timeout_ms == 12345
        )
        assert len(watched.quiet) == polls
        assert watched.full[-1].is_awaited, "a heartbeat asked for that poll"
        await watched.more_quiet_polls(1)
        master.pause()
        try:
            failure = await watched.report(lambda seen: seen.outcome.is_timeout, 2.5)
        finally:
            master.resume()
        assert failure.silent_seconds < 2.5
    finally:
        await watched.watcher.stop()


async def test_a_quiet_watch_waits_for_the_pacer(make_mariadb_topology, monkeypatch):
    monkeypatch.setattr(WatchPolicy, "longest_turn", 600.0)
    topology, pacer = make_mariadb_topology(replicas=1), Pacer()
    pacer.set_demand(1, POLICY.poll)
    key = topology.replicas[0].key
    async with watching(topology, key, pacer=pacer) as watched, watching(topology, key) as unpaced:
        pacer.adjust(1.0, 1.0)
        await wait_until_async(lambda: pacer._turns, 20, "a place in the queue")
        polls = len(watched.quiet) + len(watched.full)
        await unpaced.more_quiet_polls(5)
        assert len(watched.quiet) + len(watched.full) == polls
        pacer.release(1.0)
        await wait_until_async(lambda: len(watched.quiet) + len(watched.full) > polls, 20, "a poll")


@pytest.mark.long
@pytest.mark.alone
async def test_a_distant_master_is_quiet_over_tls_until_it_changes_or_dies(server_binary, tmp_path):
    if reason := why_no_namespaces():
        pytest.skip(reason)
    with ExitStack() as cleanups:
        node, site = cleanups.enter_context(distant_namespaces(2, round_trip=0.05))
        files = Authority(tmp_path).files(site.address)
        options = {"ssl-cert": str(files.certificate), "ssl-key": str(files.key)}
        spec = TopologySpec(replicas=1, semi_sync="lossless", options=options)
        topology = HostedTopology(server_binary, spec, cleanups, master=site, replicas=site).start()
        master, tls = topology.master, TlsFiles(ca=str(files.authority))
        master.execute(f"ALTER USER {topology.accounts.orchestray.user} REQUIRE SSL")
        cleanups.enter_context(node.inside())
        async with watching(topology, master.key, WatchPolicy(poll=1.0), tls=tls) as watched:
            assert watched.full[-1].instance.is_distant
            before, reports = watched.quiet[-1].progress, len(watched.full)
            master.execute("CREATE DATABASE moving")
            await watched.more_quiet_polls()
            assert watched.quiet[-1].progress.self_coordinates > before.self_coordinates
            assert len(watched.full) <= reports + 1
            master.execute("SET GLOBAL read_only = 1")
            await watched.report(lambda seen: seen.instance.read_only)
            await watched.more_quiet_polls(1)
            assert {seen.outcome for seen in watched.full} == {CheckOutcome.OK}
            master.kill()
            await watched.report(lambda seen: seen.outcome is CheckOutcome.REFUSED)


async def test_a_replica_is_still_watched_after_a_short_hang(make_mariadb_topology):
    topology = make_mariadb_topology(replicas=1)
    (replica,), policy = topology.replicas, replace(POLICY, poll=1.0, heartbeat=0.2)
    async with watching(topology, replica.key, policy) as watched:
        replica.pause()
        try:
            await watched.report(lambda seen: seen.outcome.is_timeout)
        finally:
            replica.resume()
        await watched.more_quiet_polls(1)
        replica.execute("SET GLOBAL read_only = 0")
        await watched.report(lambda seen: seen.instance and not seen.instance.read_only)


async def test_a_master_keeps_its_turn_while_the_watcher_continues_its_pings(
    make_mariadb_topology, monkeypatch
):
    replies = []  # none of them matches, so the watcher continues every command
    monkeypatch.setattr(ReplyPattern, "read", lambda _, reply: replies.append(reply))
    topology, pacer, turns = make_mariadb_topology(replicas=1), Pacer(), []
    account = topology.accounts.orchestray
    policy = replace(POLICY, poll=0.5, urgent_ping_timeout=0.4)
    watched = Watched(topology.master.key, Login(account.user, account.password), policy, pacer)

    def queue(wake, _rank):
        turns.append(Turn(0.0, wake))
        return turns[-1] if len(turns) > 3 else None

    pacer.queue = queue
    watched.watcher.start()
    try:
        await wait_until_async(lambda: len(turns) > 3, 30, "a turn")
        replies.clear()
        await wait_until_async(lambda: len(replies) >= 5, 30, "five pings")
        assert len(turns) == 4
        reports = len(watched.full)
        turns[-1].wake()
        await wait_until_async(lambda: len(watched.full) > reports, 5, "a poll")
    finally:
        await watched.watcher.stop()


async def test_a_bug_in_the_quiet_path_does_not_stop_the_polls(make_mariadb_topology, monkeypatch):
    topology = make_mariadb_topology(replicas=1)
    async with watching(topology, topology.replicas[0].key) as watched:
        monkeypatch.setattr(ProgressReader, "read", lambda *_: 1 / 0)
        reports = len(watched.full)
        await wait_until_async(lambda: len(watched.full) > reports + 2, 20, "parsed polls")
        assert {seen.outcome for seen in watched.full} == {CheckOutcome.OK}
