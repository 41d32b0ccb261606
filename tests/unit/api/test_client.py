"""Tests ``orchestray -c`` against a real HTTP server on loopback."""

from __future__ import annotations

import asyncio
import getpass
import http.server
import json
import os
import resource
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest
import uvicorn

from actors.gateway.listener import listener_options
from api.app import create_app
from api.cli.client.commands import COMMANDS
from api.cli.client.main import run
from api.cli.client.options import ClientError, Options, parse
from api.cli.client.paths import request_path
from services.model.instance import CheckOutcome
from services.model.records.recoveries import AnalysisEntry, Recovery
from services.model.topology.tree import ClusterIdentity, TreePolicy, derive
from services.store.recoveries import RecoveryOutcome
from tests.support.hosts.promises import check_speed
from tests.unit.api.app_client import memory_node
from tests.unit.api.memory_node import NOW, R1, R2, M, MemoryNode, fleet

pytestmark = pytest.mark.usefixtures("clean_environment")

CliResult = tuple[int, str, str]
RunCli = Callable[..., CliResult]


class ApiServer:
    """Runs the application in its own thread, on a free port."""

    def __init__(self, directory: Path) -> None:
        self._socket = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self._socket.getsockname()[1]}"
        self._directory = directory
        self._ready = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._serve()), daemon=True)
        self.node: MemoryNode

    async def _serve(self) -> None:
        async with memory_node(self._directory) as self.node:
            self._loop = asyncio.get_running_loop()
            config = uvicorn.Config(
                create_app(self.node),
                log_level="critical",
                lifespan="off",
                **listener_options(self.node.settings),
            )
            self._server = uvicorn.Server(config)
            self._ready.set()
            await self._server.serve(sockets=[self._socket])

    def __enter__(self) -> ApiServer:
        self._thread.start()
        assert self._ready.wait(20), "the server did not start"
        return self

    def __exit__(self, *_: object) -> None:
        self._server.should_exit = True
        self._thread.join(20)
        assert not self._thread.is_alive()

    def call(self, make: Callable[[], object]) -> None:
        """Run a coroutine in the server's loop."""
        asyncio.run_coroutine_threadsafe(make(), self._loop).result(10)  # type: ignore[arg-type]


@pytest.fixture
def api_server(tmp_path: Path) -> Iterator[ApiServer]:
    with ApiServer(tmp_path) as api_server:
        yield api_server


@pytest.fixture
def cli(api_server: ApiServer, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> RunCli:
    """Return a function that runs a client command and returns exit status, stdout and stderr."""
    monkeypatch.setenv("ORCHESTRATOR_API", api_server.url)

    def cli(*words: str) -> CliResult:
        capsys.readouterr()
        status = run(words)
        captured = capsys.readouterr()
        return status, captured.out, captured.err

    return cli


# output


@pytest.mark.parametrize(
    ("words", "printed"),
    [
        ("clusters", "orders-1.example.com:3306\nusers.example.com:3306\n"),
        (
            "clusters-alias",
            "orders-1.example.com:3306,orders\nusers.example.com:3306,users.example.com:3306\n",
        ),
        (
            "all-instances",
            "orders-1.example.com:3306\norders-2.example.com:3306\norders-3.example.com:3307\nusers.example.com:3306\n",
        ),
        ("search -i 9.1.0", "users.example.com:3306\n"),
        ("instance -i orders-2", "orders-2.example.com:3306\n"),
        ("which-instance -i orders-3:3307", "orders-3.example.com:3307\n"),
        ("which-instance -i orders-3 -D 3307", "orders-3.example.com:3307\n"),
        ("which-master -i orders-2", "orders-1.example.com:3306\n"),
        ("which-master -i orders-1", ":0\n"),
        ("which-replicas -i orders-1", "orders-2.example.com:3306\norders-3.example.com:3307\n"),
        ("which-slaves -i orders-1", "orders-2.example.com:3306\norders-3.example.com:3307\n"),
        ("which-broken-replicas -i orders-1", "orders-3.example.com:3307\n"),
        ("which-cluster -i orders-2:3306", "orders-1.example.com:3306\n"),
        ("which-cluster-alias -i orders-2", "orders\n"),
        ("which-cluster-master -alias orders", "orders-1.example.com:3306\n"),
        ("which-cluster-instances -a users.example.com:3306", "users.example.com:3306\n"),
        ("all-clusters-masters", "orders-1.example.com:3306\nusers.example.com:3306\n"),
        ("downtimed", "orders-3.example.com:3307\n"),
        ("downtimed -a users.example.com:3306", ""),
        ("dominant-dc", "dc2\n"),  # a tie goes to the later name, as with sort -nr
        ("is-replicating -i orders-2", "orders-2.example.com:3306\n"),
        ("is-replicating -i orders-3:3307", ""),
        ("is-replication-stopped -i orders-2", ""),
        ("check-global-recoveries", "enabled\n"),
        ("disable-global-recoveries", "disabled\n"),
        ("enable-global-recoveries", "enabled\n"),
        ("discover -i orders-2", "orders-2.example.com:3306\n"),
        ("async-discover -i new.example.com", ":null\n"),
        ("forget -i orders-2", ""),
        ("forget-cluster -a orders", ""),
        ("register-candidate -i orders-2 -R prefer", "orders-2.example.com:3306\n"),
        ("register-candidate -i orders-2 --promotion-rule must_not", "orders-2.example.com:3306\n"),
        ("api -P clusters", '[ "orders-1.example.com:3306", "users.example.com:3306" ]\n'),
        ("api -path /lb-check", '"OK"\n'),
    ],
)
def test_a_command_prints_the_expected_output(cli: RunCli, words: str, printed: str) -> None:
    name, *options = words.split()
    assert cli("-c", name, *options) == (0, printed, "")


def test_topology_text_is_printed_unchanged(cli: RunCli) -> None:
    status, out, _ = cli("-c", "topology", "-a", "orders")
    assert status == 0
    assert [line.split(" [")[0].rstrip() for line in out.splitlines()] == [
        "orders-1.example.com:3306",
        "+ orders-2.example.com:3306",
        "- orders-3.example.com:3307",
    ]
    status, out, _ = cli("-c", "topology-tabulated", "-i", "orders-2.example.com")
    assert status == 0
    assert {line.count("|") for line in out.splitlines()} == {6}


def test_the_analysis_prints_a_line_for_a_structure_finding(api_server: ApiServer, cli: RunCli) -> None:
    dead, *others = fleet()
    off = {"gtid_mode": "OFF", "using_oracle_gtid": False}  # no way to fail over: a structure finding
    plain = [replace(server, cluster_name="", **off) for server in others]  # type: ignore[arg-type]
    api_server.node.set_instances([replace(dead, gtid_mode="OFF", suggested_cluster_alias=""), *plain])
    _, out, _ = cli("-c", "replication-analysis")
    expected = [
        f"{entry.analyzed_instance_key} (cluster {entry.cluster_details.cluster_name}): {entry.text}"
        for entry in api_server.node.analysis
    ]
    assert "NoFailoverSupportStructureWarning" in expected[0]
    assert out.splitlines() == expected


def test_the_analysis_hides_findings_skipped_for_a_downtime(api_server: ApiServer, cli: RunCli) -> None:
    dead, *others = fleet()
    gone = replace(dead, last_check_outcome=CheckOutcome.REFUSED, checked_at=dead.checked_at + 1)
    api_server.node.set_instances([gone, *others])
    assert "orders-1.example.com:3306" in cli("-c", "replication-analysis")[1]
    api_server.node.set_instances([replace(gone, is_downtimed=True), *others])
    assert "orders-1.example.com:3306" not in cli("-c", "replication-analysis")[1]
    shown = json.loads(cli("-c", "api", "-P", "replication-analysis")[1])["Details"]
    assert [entry["SkippableDueToDowntime"] for entry in shown if entry["IsMaster"]] == [True]


def test_option_i_is_used_as_a_cluster_hint_unless_option_a_is_given(cli: RunCli) -> None:
    assert cli("-c", "which-cluster", "-i", "orders")[1] == "orders-1.example.com:3306\n"  # an alias
    assert cli("-c", "which-cluster", "-i", "orders", "-a", "users.example.com:3306")[1].startswith("users.")


def test_help_lists_every_command(cli: RunCli) -> None:
    for words in (("-h",), ("--help",), ("-help",), ("-c", "help")):
        status, out, err = cli(*words)
        assert (status, err) == (0, "")
        assert '"instance"|"which-instance" ' in out
        assert all(f'"{name}"' in out for name in [*COMMANDS, "api", "which-api", "help"])


def test_which_api_adds_a_missing_scheme_and_api_path(cli: RunCli) -> None:
    assert cli("-c", "which-api", "-U", "http://a:1/") == (0, "http://a:1/api\n", "")
    assert cli("-c", "which-api", "-U", "http://a:1/orc/api") == (0, "http://a:1/orc/api\n", "")
    assert cli("-c", "which-api", "-U", "a:1") == (0, "http://a:1/api\n", "")


# recoveries


@pytest.mark.parametrize(
    ("typed", "segments"),
    [
        ("db1", "db1/3306"),
        ("db1:3307", "db1/3307"),
        ("::1:3307", "::1/3307"),
        ("[::1]:3307", "::1/3307"),
        ("[::1]", "::1/3306"),
        ("::1", "::1/3306"),
    ],
)
def test_a_server_name_may_omit_the_port_or_be_an_ipv6_address(typed: str, segments: str) -> None:
    path = request_path(COMMANDS["which-instance"], Options(instance=typed))
    assert path == f"instance/{segments}"


def test_recover_sends_one_request_and_prints_the_promoted_server(api_server: ApiServer, cli: RunCli) -> None:
    api_server.node.promotes = R1
    assert cli("-c", "recover", "-i", str(M)) == (0, f"{R1}\n", "")
    assert api_server.node.calls == [("recover", M, None, False, "node-1")]
    assert cli("-c", "recover", "-i", str(M), "-d", "orders-3:3307")[:2] == (0, "orders-3.example.com:3307\n")
    assert len(api_server.node.calls) == 2


def test_a_refused_recovery_is_an_error_with_details(cli: RunCli) -> None:
    status, out, err = cli("-c", "recover", "-i", str(M))
    assert status == 1
    assert out == '{ "Hostname": "orders-1.example.com", "Port": 3306 }\n'
    assert err == "Recovery not attempted\n"


def test_the_whole_reason_is_sent(api_server: ApiServer, cli: RunCli) -> None:
    words = "it was the disk, again & again"
    assert cli("-c", "ack-all-recoveries", "-r", words) == (0, f"{words}\n", "")
    assert cli("-c", "ack-cluster-recoveries", "-a", "orders", "--reason", words)[:2] == (
        0,
        "orders-1.example.com:3306\n",
    )
    assert [call[2] for call in api_server.node.calls] == [words, words]


# registrations


def test_tag_and_pool_commands_print_one_item_per_line(cli: RunCli) -> None:
    first, second, third = (f"orders-{n}.example.com" for n in (1, 2, 3))
    for words, printed in (
        ("tag -i orders-1 -t role=db", f"{first}:3306\n"),
        ("tag -i orders-2 -t new", f"{second}:3306\n"),
        ("tag -i orders-2 --tag role=web", f"{second}:3306\n"),
        ("tags -i orders-2", "new=\nrole=web\n"),
        ("tags -i orders-3:3307", ""),
        ("tag-value -i orders-2 -t role", "web\n"),
        ("tag-value -i orders-2 -t new", "\n"),
        ("tagged -t role", f"{first}:3306\n{second}:3306\n"),
        ("tagged -t role,~new", f"{first}:3306\n"),
        ("tagged -t ~role=web -i orders-2", f"{first}:3306\n"),  # whatever ORCHESTRATOR_INSTANCE says
        ("untag -i orders-1 -t role=web", ""),
        ("untag -i orders-1 -t role", f"{first}:3306\n"),
        ("untag-all -t role=web", f"{second}:3306\n"),
        ("tagged -t role", ""),
        ("submit-pool-instances -i orders-1:3306,orders-3:3307 -l web", "web\n"),
        ("which-heuristic-cluster-pool-instances -a orders", f"{first}:3306\n{third}:3307\n"),
        ("which-heuristic-cluster-pool-instances -i orders-2:3306 -l web", f"{first}:3306\n{third}:3307\n"),
        ("which-heuristic-cluster-pool-instances -a orders -l other", ""),
    ):
        name, *options = words.split()
        assert (words, *cli("-c", name, *options)) == (words, 0, printed, "")


def test_downtime_maintenance_and_unresolve_commands_reach_the_node(
    api_server: ApiServer, cli: RunCli
) -> None:
    key = "orders-2.example.com:3306"
    reason = "it is the disk, again & again"
    assert cli("-c", "begin-downtime", "-i", key, "-r", reason, "-o", "me") == (0, f"{key}\n", "")
    request = api_server.node.calls[-1][1]
    assert (request.owner, request.reason, request.seconds) == ("me", reason, 600)  # type: ignore[attr-defined]
    assert cli("-c", "begin-downtime", "-i", key, "-r", "x", "-u", "2h")[0] == 0
    request = api_server.node.calls[-1][1]
    assert (request.owner, request.seconds) == (getpass.getuser(), 7200)  # type: ignore[attr-defined]
    assert cli("-c", "end-downtime", "-i", key) == (0, f"{key}\n", "")
    assert cli("-c", "begin-maintenance", "-i", key, "-r", reason, "-o", "me") == (0, f"{key}\n", "")
    status, out, err = cli("-c", "begin-maintenance", "-i", key, "-r", "more", "-o", "you")
    assert (status, out) == (1, "0\n")
    assert err == f"Cannot begin maintenance for instance: {key}: it is already in maintenance\n"
    assert cli("-c", "end-maintenance", "-i", key) == (0, f"{key}\n", "")
    assert cli("-c", "register-hostname-unresolve", "-i", key, "-H", "vip") == (0, f"{key}\n", "")
    assert cli("-c", "deregister-hostname-unresolve", "-i", key) == (0, f"{key}\n", "")
    assert cli("-c", "begin-downtime", "-i", key, "-r", "x", "-u", "soon")[0] == 1


def test_acknowledging_reaches_the_store(api_server: ApiServer, cli: RunCli) -> None:
    async def recover_once() -> None:
        entry = AnalysisEntry(
            analyzed_instance_key=M, analysis="DeadMaster", cluster_name=str(M), cluster_id="c-orders"
        )
        start = Recovery(
            uid="1:a", analysis_entry=entry, recovery_start_timestamp="2026-11-22T20:46:24Z", term=0
        )
        recoveries = api_server.node.store.recoveries
        await recoveries.begin(start)
        end = RecoveryOutcome(is_successful=True, successor_key=R1)
        await recoveries.resolve("1:a", end, at="2026-11-22T20:46:25Z", term=0, block_seconds=60)

    api_server.call(recover_once)
    assert cli("-c", "ack-all-recoveries", "-r", "seen")[0] == 0
    [recovery] = json.loads(cli("-c", "api", "-P", "audit-recovery")[1])
    assert (recovery["Acknowledged"], recovery["AcknowledgedComment"]) == (True, "seen")


# options


def test_long_options_take_one_or_two_dashes_and_short_options_attached_values() -> None:
    expected = parse(["-c", "topology", "-a", "x"], {})
    for words in (
        ["-command", "topology", "-alias", "x"],
        ["--command", "topology", "--alias", "x"],
        ["-ctopology", "-ax"],
    ):
        assert parse(words, {}) == expected
    assert parse(["-s", "d"], {}).destination == parse(["-d", "d"], {}).destination == "d"


def test_environment_gives_defaults_that_options_override() -> None:
    environment = {
        "ORCHESTRATOR_API": "http://a http://b",
        "ORCHESTRATOR_INSTANCE": "db1",
        "ORCHESTRATOR_AUTH_USER": "u",
        "ORCHESTRATOR_AUTH_PASSWORD": "p",
        "ORCHESTRATOR_AUTH_USER_HEADER": "X-User:me",
    }
    options = parse([], environment)
    assert (options.api, options.instance, options.auth) == ("http://a http://b", "db1", "u:p")
    assert options.headers_auth == "X-User:me"
    assert parse(["-U", "", "-i", "db2", "-b", "v:q"], environment).api == "http://a http://b"
    assert parse(["-U", "http://c", "-i", "db2", "-b", "v:q"], environment).auth == "v:q"


@pytest.mark.parametrize(
    ("words", "complaint"),
    [
        (["--reason=x"], "--reason <value>"),
        (["--nothing", "x"], "unknown option --nothing"),
        (["-x"], "unknown option -x"),
        (["-c"], "-c needs a value"),
    ],
)
def test_malformed_or_unknown_options_are_errors(words: list[str], complaint: str) -> None:
    with pytest.raises(ClientError, match=complaint):
        parse(words, {})


@pytest.mark.parametrize(
    ("words", "complaint"),
    [
        ([], "No command given"),
        (["-c", "no-such"], "Unsupported command no-such"),
        (["-c", "discover"], "instance must be provided"),
        (["-c", "topology"], "instance|alias must be provided"),
        (["-c", "register-candidate", "-i", "a"], "promotion-rule must be provided"),
        (["-c", "ack-all-recoveries"], "reason must be provided"),
        (["-c", "begin-downtime", "-i", "a"], "reason must be provided"),
        (["-c", "begin-downtime", "-i", "a", "-r", "x", "-o", ""], "owner must be provided"),
        (["-c", "purge-binary-logs", "-i", "a", "-n", "a/b"], "binlog must not contain /, # or ?"),
        (["-c", "tag", "-i", "a"], "tag must be provided"),
        (["-c", "tagged"], "tag must be provided"),
        (["-c", "submit-pool-instances", "-i", "a"], "pool must be provided"),
        (["-c", "register-hostname-unresolve", "-i", "a"], "hostname must be provided"),
        (["-c", "api"], "path must be provided"),
        (["-c", "clusters", "-U", "ftp://a"], "it needs http or https"),
        (["-c", "clusters", "-e", "nonsense"], "Name:value"),
    ],
)
def test_invalid_commands_are_reported_and_exit_with_1(
    capsys: pytest.CaptureFixture[str], words: list[str], complaint: str
) -> None:
    assert run(words) == 1
    captured = capsys.readouterr()
    assert captured.out == ""
    assert captured.err.startswith(f"orchestray[{os.getpid()}]: ")
    assert complaint in captured.err


def test_ignored_extra_arguments_are_reported(cli: RunCli) -> None:
    status, out, err = cli("-c", "ack-all-recoveries", "-r", "planned", "work", "-i", "x")
    assert (status, out) == (0, "planned\n")
    assert "ignored: work -i x" in err


# server errors


def test_an_error_envelope_is_one_line_and_exit_1(cli: RunCli) -> None:
    assert cli("-c", "instance", "-i", "nowhere") == (1, "", "Cannot read instance: nowhere:3306\n")


def test_api_prints_the_whole_error(cli: RunCli) -> None:
    status, out, err = cli("-c", "api", "-P", "instance/nowhere/3306")
    assert (status, err) == (1, "")
    assert json.loads(out)["Code"] == "ERROR"


def test_raft_commands_print_the_servers_error_without_raft(cli: RunCli) -> None:
    for name in ("raft-leader", "raft-leader-hostname"):
        assert cli("-c", name) == (1, "", "raft-state: not running with raft setup\n")
    assert cli("-c", "raft-elect-leader", "-H", "a")[0] == 1
    assert cli("-c", "raft-health")[2] == "raft-health: not running with raft setup\n"


# others


def test_an_alias_with_special_characters_is_resolved_to_its_cluster(
    api_server: ApiServer, cli: RunCli
) -> None:
    api_server.node.topology = derive(
        fleet(), [ClusterIdentity(id="c", master_key=M, alias="eu/shop?")], TreePolicy(), NOW
    )
    assert cli("-c", "which-cluster", "-a", "eu/shop?") == (0, f"{M}\n", "")
    assert cli("-c", "topology", "-a", "eu/shop?")[0] == 0
    assert "No cluster has the alias eu/till" in cli("-c", "which-cluster", "-a", "eu/till")[2]


def test_the_client_starts_fast_and_imports_no_heavy_packages() -> None:
    """To start in well under half a second, the client must not import Ray, FastAPI or a database driver."""
    program = (
        "import sys; from api.cli.client.main import run; "
        "status = run(['-c', 'which-api', '-U', 'http://a']); "
        "heavy = {'ray', 'fastapi', 'starlette', 'sqlalchemy', 'pymysql', 'httpx', 'structlog', 'asyncio'}; "
        "print(sorted(heavy & set(sys.modules))); sys.exit(status)"
    )
    before = _children_cpu_seconds()
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, timeout=30, check=False
    )
    assert (done.returncode, done.stdout) == (0, "http://a/api\n[]\n"), done.stderr
    check_speed(_children_cpu_seconds() - before, 0.4)


def _children_cpu_seconds() -> float:
    """Return the CPU time of child processes, which unlike wall time is not inflated by other tests."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


# dry runs


def test_a_dry_run_prints_the_plan_in_words(api_server: ApiServer, cli: RunCli) -> None:
    api_server.node.set_instances([*fleet()[:2], replace(fleet()[1], key=R2, server_id=7, server_uuid="7")])
    command = ("-c", "relocate", "-i", "orders-2", "-d", str(R2))
    status, out, err = cli(*command, "--dry-run")
    assert (status, err) == (0, "")
    *steps, checked = out.splitlines()
    assert checked.startswith("  Checked: each replica can replicate from its new source")
    assert steps == [
        "relocate of orders-2.example.com:3306 would do this:",
        "  1. orders-2.example.com:3306: replicate from orders-3.example.com:3307 "
        "(if a later step fails: replicate from orders-1.example.com:3306 again)",
    ]
    assert [call[2] for call in api_server.node.calls if call[0] == "operate"] == [True]
    assert cli("-dry-run", *command)[:2] == (0, out)
    assert cli("-c", "stop-replica", "-i", "orders-1", "--dry-run")[:2] == (1, "")


@pytest.mark.parametrize(
    "words",
    ["-c forget -i orders-2 --dry-run", "-c api -P forget/orders-2/3306 --dry-run", "-c clusters --dry-run"],
)
def test_dry_run_is_refused_for_a_command_without_a_plan(
    api_server: ApiServer, cli: RunCli, words: str
) -> None:
    status, out, err = cli(*words.split())
    assert (status, out) == (1, "")
    assert "does not support --dry-run; nothing was done" in err
    assert api_server.node.calls == []


def test_a_forced_failover_accepts_data_loss_only_with_accept_loss(
    api_server: ApiServer, cli: RunCli
) -> None:
    command = ("-c", "force-master-failover", "-i", "orders-1", "--dry-run")
    for words in (command, (*command, "--accept-loss")):
        assert cli(*words)[0] == 0
    assert [call[1].force for call in api_server.node.calls if call[0] == "operate"] == [False, True]
    status, _, err = cli("-c", "graceful-master-takeover-auto", "-i", "orders-1", "--accept-loss")
    assert (status, len(api_server.node.calls)) == (1, 2)
    assert "graceful-master-takeover-auto does not support --accept-loss; nothing was done" in err


def test_dry_run_after_an_extra_argument_is_refused(api_server: ApiServer, cli: RunCli) -> None:
    status, _, err = cli("-c", "stop-replica", "-i", "orders-2", "more", "--dry-run")
    assert (status, api_server.node.calls) == (1, [])
    assert "nothing was done: put --dry-run before more" in err


def test_a_value_after_a_flag_does_not_hide_the_options_behind_it(api_server: ApiServer, cli: RunCli) -> None:
    status, _, err = cli("-c", "rebuild", "-i", "orders-2", "--confirm", "orders-2", "-d", "orders-1")
    assert (status, api_server.node.calls) == (1, [])
    assert "nothing was done: put -d before orders-2" in err


def test_a_dry_run_is_not_sent_to_a_server_without_dry_run_support(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """orchestrator would ignore the parameter and execute the operation."""
    paths: list[str] = []

    class Orchestrator(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            paths.append(self.path)
            self.send_error(404)

        def log_message(self, *_: object) -> None: ...

    with http.server.HTTPServer(("127.0.0.1", 0), Orchestrator) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        monkeypatch.setenv("ORCHESTRATOR_API", f"http://127.0.0.1:{server.server_port}")
        assert run(("-c", "stop-replica", "-i", "db1", "--dry-run")) == 1
        server.shutdown()
    assert paths == ["/api/operations"]
    assert "does not support dry runs; nothing was done" in capsys.readouterr().err
