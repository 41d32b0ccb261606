"""The quiet path and the full one give the same results for the same replies, recorded from busy servers."""

import itertools
import pickle
import threading
from contextlib import contextmanager

import pytest
from msgspec.structs import asdict, replace

from actors.gateway.push import apply_push
from actors.topology.pushes import PushBuilder, State
from api.wire.instances import instance_to_wire
from scripts.benchmarks.responders.packets import NULL, framed, length, packets
from services.config import from_mapping
from services.model.instance import CheckOutcome, Observation
from services.monitoring.inventory import Inventory
from services.monitoring.transport.report_exchange import ReportSender, decode_reports, encode_reports
from services.mysql.connection import Connection, Login
from services.mysql.polling.commit_look import CommitSampler
from services.mysql.polling.poll import HELLO, PolledServer
from services.mysql.polling.quiet_polls import QuietPolls
from services.mysql.protocol.text_protocol import ReplyReader
from services.policies.polling import inventory_policy
from services.sandbox.binaries import find_mysqld
from services.sandbox.topology import TopologySpec
from tests.support.mysql.servers import Stage, mariadb_or_skip
from tests.support.waiting import wait_until_async

CONFIGURATION = from_mapping({"BackendDB": "sqlite", "SQLite3DataFile": "unused"})
OPPOSITES = {"Yes": "No", "No": "Yes", "ON": "OFF", "OFF": "ON", "0": "1", "1": "0"}


class Recording:
    """Gives both paths the same reply to each statement of a round. A round can be played again, altered."""

    def __init__(self, connection):
        self.replies, self.statement, self._query = {}, "", connection.query_texts
        self._uptimes = itertools.count(1000)

    async def reply(self, sql):
        if sql not in self.replies:
            results = await self._query(sql, timeout=20)
            reply = b"".join(result.head + result.body for result in results)
            # A replay mixes replies of different moments, between which the test's own sessions come and go.
            self.replies[sql] = altered(reply, {"Threads_connected": "4"}) if "Threads_" in sql else reply
        return self.replies[sql]

    async def query_texts(self, sql, *, timeout, known=()):
        return ReplyReader(known).feed(await self.reply(sql))

    def play(self, reply, changes=None):
        """Begin a round with this reply, in which the cells that `cells_of` names are changed."""
        self.replies[self.statement] = altered(reply, {"Uptime": str(next(self._uptimes)), **(changes or {})})


def altered(reply, changes):
    payloads = []
    for number, result in enumerate(ReplyReader().feed(reply)):
        payloads += packets(result.head)[0]
        for place, row in enumerate(result.rows):
            values = (changes.get(name_of(number, place, row, column), row[column]) for column in row)
            payloads.append(b"".join(map(encoded, values)))
        payloads.append(packets(result.body)[0][-1])
    return framed(payloads, 1)


def encoded(value):
    return bytes([NULL]) if value is None else length(len(value.encode())) + value.encode()


def name_of(result, place, row, column):
    return row["Variable_name"] if column == "Value" else f"{result}.{place}.{column}"


def cells_of(reply):
    return {
        name_of(number, place, row, column): value
        for number, result in enumerate(ReplyReader().feed(reply))
        for place, row in enumerate(result.rows)
        for column, value in row.items()
        if column != "Variable_name"
    }


class Path:
    """A probe, Topology and a gateway. The full path parses each reply, and sends each poll in full."""

    def __init__(self, servers, recordings, *, is_quiet):
        self.servers, self.recordings, self.is_quiet = servers, recordings, is_quiet
        self.inventory, self.sender = Inventory(inventory_policy(CONFIGURATION.settings)), ReportSender()
        self.pushes, self.shown = PushBuilder("run", itertools.count(1), self.state), None
        self.polls_everything = False
        self.polls, self.commits, self.now = {}, CommitSampler(), 100.0
        self.was_quiet = {}
        for key in servers:
            self.inventory.add(key, self.now)

    async def poll(self):
        self.now += 5
        self.sender = self.sender if self.is_quiet else ReportSender()
        for key, server in self.servers.items():
            began = (
                server.everything_polled_at + (61 if self.polls_everything else 1)
                if server.everything_polled_at > 0
                else 1
            )
            command = key in self.polls and self.polls[key].command(began)
            self.was_quiet[key] = bool(command) and command.accept(
                await self.recordings[key].reply(command.packet[5:].decode()), began
            )
            if not self.was_quiet[key]:
                instance = await server.poll(timeout=20, sent_at=began)
                seen = Observation(key=key, outcome=CheckOutcome.OK, partial_success=True, instance=instance)
                self.sender.add(seen, self.now)
                if self.is_quiet:
                    self.polls[key] = QuietPolls(server, seen, self.commits, None, self.report)
        reports = decode_reports(encode_reports(self.sender.take(self.now)))
        self.sender.confirm_delivery(self.inventory.read(reports, now=self.now, utc=str(self.now))[1])
        push = pickle.loads(pickle.dumps(self.pushes.next()))
        self.shown = apply_push(push, self.shown)
        self.pushes.confirm(push.number)

    def report(self, poll):
        self.sender.add(replace(poll, latency_seconds=0.0), self.now)

    def state(self):
        inventory = self.inventory
        return State(
            findings=inventory.findings(self.now),
            topology=inventory.topology(self.now),
            changed_instances=inventory.changed_instances,
            restated_instances=inventory.restated_instances,
            not_acted_upon={},
            configuration=CONFIGURATION,
            recoveries_enabled=True,
            store_error="",
            warnings=(),
            readers={},
        )

    def results(self):
        assert self.shown.topology.instances == self.inventory.last_topology.instances
        found = {"findings": self.shown.analysis}
        for key, instance in self.shown.topology.instances.items():
            values = asdict(instance) | instance_to_wire(instance, self.now)
            found |= {f"{key} {name}": value for name, value in values.items()}
        return found


class Paths:
    async def connect(self, topology):
        self.topology = topology
        account, self.recordings, sides = topology.accounts.orchestray, {}, ({}, {})
        for key in (server.key for server in topology.servers):
            login = Login(account.user, account.password)
            connection = await Connection.open(key, login, timeout=20)
            ((hello,),) = await connection.query(HELLO, timeout=20)
            self.recordings[key] = Recording(connection)
            connection.query_texts = self.recordings[key].query_texts
            for side in sides:
                side[key] = PolledServer(connection, hello)
        self.quiet = Path(sides[0], self.recordings, is_quiet=True)
        self.full = Path(sides[1], self.recordings, is_quiet=False)

    async def poll(self, what="a recorded reply"):
        await self.quiet.poll()
        await self.full.poll()
        quiet, full = self.quiet.results(), self.full.results()
        assert not {name: (quiet[name], full[name]) for name in full if quiet[name] != full[name]}, what

    async def record(self):
        """Poll the real servers, and return each one's reply."""
        for recording in self.recordings.values():
            recording.replies.clear()
        await self.poll()
        for recording in self.recordings.values():
            recording.statement = next(iter(recording.replies))
        return {key: recording.replies[recording.statement] for key, recording in self.recordings.items()}


@contextmanager
def writing(master):
    master.execute("CREATE DATABASE busy", "CREATE TABLE busy.t (id INT PRIMARY KEY AUTO_INCREMENT)")
    stop = threading.Event()

    def write():
        with master.root() as connection, connection.cursor() as cursor:
            while not stop.wait(0.002):
                cursor.execute("INSERT INTO busy.t VALUES ()")

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join(20)


async def next_write(master):
    before = master.query("SELECT MAX(id) AS id FROM busy.t")
    await wait_until_async(lambda: master.query("SELECT MAX(id) AS id FROM busy.t") != before, 20, "a write")


def other_value(value):
    if value is None:
        return "7"
    return OPPOSITES.get(value) or (str(int(value) * 10 + 1) if value.isdigit() else f"{value}7")


class Replay:
    """Plays one recorded round again and again, with a master that keeps writing."""

    def __init__(self, paths, replies):
        self.paths, self.replies, self.master = paths, replies, next(iter(replies))
        self.position, self._positions = self.named(self.master, ".Position"), itertools.count(10**6)

    def named(self, key, *endings):
        return next(name for name in cells_of(self.replies[key]) if name.endswith(endings))

    async def play(self, key, changes):
        """Play a round with these changes of one server's cells, and return whether that poll was quiet."""
        for other, recording in self.paths.recordings.items():
            writes = self._writes(changes if other == key else {}) if other == self.master else {}
            recording.play(self.replies[other], writes | changes if other == key else writes)
        await self.paths.poll(changes)
        return self.paths.quiet.was_quiet[key]

    def _writes(self, changes):
        """Return a committing master's cells. On MySQL, the position alone also grows while commits wait."""
        position = changes.get(self.position, str(next(self._positions)))
        gtids = {
            name: f"{value.partition(':')[0]}:1-{10**6 + int(position)}"
            for name, value in cells_of(self.replies[self.master]).items()
            if name.endswith(".gtid_executed") and ":" in value and position.isdigit()
        }
        return {self.position: position, **gtids}

    async def is_quiet_with(self, key, changes):
        for _ in range(5):
            if await self.play(key, {}):
                return await self.play(key, changes)
        raise AssertionError(f"{key} does not become quiet again before {changes}")

    async def change_each(self, wanted=lambda name: True):
        """Change each cell in turn, and return those that left their server quiet."""
        return [
            name
            for key, reply in self.replies.items()
            for name, value in cells_of(reply).items()
            if wanted(name) and await self.is_quiet_with(key, {name: other_value(value)})
        ]


OTHER_VERSIONS = ("mysql-5.7", "mysql-8.0", "mysql-8.4", "mariadb-10.5", "mariadb-11.8")


@pytest.fixture(
    params=["mysql", "mariadb", *(pytest.param(name, marks=pytest.mark.long) for name in OTHER_VERSIONS)]
)
def topology(request):
    flavour, _, version = request.param.partition("-")
    if version:
        binary = find_mysqld(version) if flavour == "mysql" else mariadb_or_skip(version)
    else:
        binary = request.getfixturevalue(f"{flavour}d")
    stage = Stage(binary)
    request.addfinalizer(stage.clear)
    return stage.topology(TopologySpec(replicas=1, semi_sync="lossless"))


@pytest.fixture
async def paths(topology):
    paths = Paths()
    await paths.connect(topology)
    yield paths
    for polled in paths.quiet.servers.values():
        await polled.connection.close()


async def test_both_paths_agree_on_busy_servers_and_on_a_change_of_each_value(paths):
    source, (master, replica), quiet_polls = paths.topology.master, paths.recordings, 0
    with writing(source):
        for number in range(40):
            if number == 20:
                source.execute("FLUSH LOCAL BINARY LOGS")
            await next_write(source)
            replay = Replay(paths, await paths.record())
            quiet_polls += sum(paths.quiet.was_quiet.values())
    assert quiet_polls >= 60, "of 80, although positions, state texts and the log file have changed"
    assert 15 < len(await replay.change_each()) < 80

    server = paths.full.shown.topology.instances[replica]
    lag = replay.named(replica, "Seconds_Behind_Source", "Seconds_Behind_Master")
    gtids = replay.named(replica, ".gtid_executed", ".gtid_binlog_state")
    errant = f"9-{server.server_id}-1" if server.is_mariadb else f"\n{server.server_uuid}:1"
    executed = cells_of(replay.replies[replica])[gtids]
    for changes in ({lag: None}, {gtids: f"{executed},{errant}"}, {gtids: ""}, {lag: "11"}):
        await replay.is_quiet_with(replica, changes)
    assert paths.quiet.shown.topology.instances[replica].problems == ("replication_lag",)
    await replay.is_quiet_with(master, {replay.position: "4"})
    await replay.is_quiet_with(replica, {replay.named(replica, "Relay_Log_Pos"): "4"})
    state = replay.named(replica, "SQL_Running_State")
    assert not await replay.is_quiet_with(replica, {state: "Waiting for disk space"})
    assert not await replay.is_quiet_with(replica, {"Uptime": "1"}), "a restart"
    assert await replay.is_quiet_with(master, {replay.position: str(10**7)})
    assert not await replay.play(master, {replay.position: str(10**7)}), "its commits may be waiting"

    if not server.is_mariadb:
        regular = {name for reply in replay.replies.values() for name in cells_of(reply)}
        paths.quiet.polls_everything = paths.full.polls_everything = True
        absorbed = await Replay(paths, await paths.record()).change_each(lambda name: name not in regular)
        assert [name.split(".")[-1] for name in absorbed] == ["server_time"] * 2
