"""`orchestray show` renders the node's verdict, and exits like a Nagios check."""

import json
from dataclasses import replace

import pytest

from api.cli import show
from api.cli.main import main
from api.cli.verdict_printer import VerdictPrinter, status_of
from services.leadership.raft.status import MemberStatus
from services.model.instance import CheckOutcome, ThreadState
from tests.unit.api.memory_node import ALONE, R1, R2, M, master, replica


@pytest.fixture
def run(node, http, monkeypatch, capsys):
    """Provide a function that runs the command on these servers, and returns its status and output."""

    async def run_show(servers, *words):
        node.set_instances(servers)
        paths = ["v2/overview", f"v2/clusters/{M}/tree", "v2/clusters/nothing/tree"]
        replies = {path: (await http.get(f"/api/{path}")).json() for path in paths}

        class Api:
            def get(self, path, **_):
                return replies[path]

        monkeypatch.setattr(show, "find_api", lambda *_, **__: Api())
        return main(["show", *words]), capsys.readouterr().out

    return run_show


def shop(top=None, **facts):
    named = master(M, suggested_cluster_alias="eu/shop", **top or {})
    return named, replica(R1, M), replica(R2, M, **facts), master(ALONE)


@pytest.mark.parametrize(
    ("servers", "status", "word"),
    [
        (shop(), 0, "OK"),
        (shop(applier_state=ThreadState.STOPPED), 1, "WARNING"),
        (shop({"read_only": True}), 2, "CRITICAL"),
        ([replace(master(M), last_check_outcome=CheckOutcome.UNKNOWN)], 3, "UNKNOWN"),
        ((), 3, "UNKNOWN"),
    ],
)
async def test_the_worst_cluster_comes_first_and_sets_the_status(run, servers, status, word):
    found, text = await run(servers)
    assert (found, text.split()[0]) == (status, word)
    assert len(text.splitlines()) == (2 if len(servers) > 1 else 1)


@pytest.mark.parametrize("words", [("eu/shop", "-U", "x"), ("-U", "x", "eu/shop"), ("-a", "eu/shop")])
async def test_one_cluster_has_its_tree_findings_and_outlook(run, words):
    status, text = await run(shop(applier_state=ThreadState.STOPPED), *words)
    assert status == 1 and "\x1b" not in text
    assert f"+ {R2}" in text and "IO running, SQL stopped" in text
    assert f"Remedy: run `orchestray -c start-replica -i {R2}`" in text
    assert text.splitlines()[-1].startswith("If the master died: ")


async def test_json_has_the_same_status_and_the_commands(run):
    status, text = await run(shop(applier_state=ThreadState.STOPPED), "eu/shop", "--json")
    (finding,) = json.loads(text)["Cluster"]["Findings"]
    assert (status, finding["Commands"]) == (1, [f"orchestray -c start-replica -i {R2}"])


async def test_a_terminal_gets_colour_and_whole_commands_but_no_escape_from_a_server(run):
    broken = shop(applier_state=ThreadState.STOPPED, last_sql_errno=1, last_sql_error="a\x1b[2Jb\nc")
    reply = json.loads((await run(broken, "eu/shop", "--json"))[1])
    text = "\n".join(VerdictPrinter(has_colour=True, width=50).lines(reply))
    assert text.startswith("\x1b[33mWARNING") and "\x1b[2J" not in text
    assert f"`orchestray -c start-replica -i {R2}`" in text


@pytest.mark.parametrize("words", [("nothing",), ("a", "b"), ("--nonsense",), ("-U",), ("--confirm",)])
async def test_any_error_exits_with_3(run, words):
    status, text = await run(shop(), *words)
    assert (status, text.split()[0]) == (3, "UNKNOWN:")


def test_an_unreachable_node_exits_with_3(capsys):
    assert main(["show", "-U", "http://127.0.0.1:1"]) == 3
    assert "127.0.0.1:1" in capsys.readouterr().out


async def test_a_lost_raft_member_is_mentioned_without_changing_the_status(run, node):
    peers = ("a:1", "b:1", "c:1")
    node.raft = MemberStatus(bind="a:1", advertise="a:1", leader="a:1", peers=peers, reached=peers[:2])
    status, text = await run(shop(), "eu/shop")
    assert status == 0
    assert "Raft: c is unreachable." in text


@pytest.mark.parametrize(("seconds", "status"), [(0.5, 3), (5, 0)])
async def test_a_semi_sync_master_that_has_just_ended_a_hang_is_not_fine_yet(run, seconds, status):
    semi_sync = {"semi_sync_master_enabled": True, "semi_sync_master_status": True}
    top = {**semi_sync, "returned_at": master(M).checked_at - seconds}
    assert (await run(shop(top), "eu/shop"))[0] == status


def test_a_cluster_is_not_ok_while_it_is_recovering():
    cluster = {"Severity": "info", "State": "Recovering"}
    assert status_of({"Cluster": cluster, "Standing": {"IsHealthy": True}}) == 1
