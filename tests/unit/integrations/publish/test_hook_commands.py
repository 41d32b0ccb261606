"""Hooks that run as real processes: their order, limits and environment."""

# ruff: noqa: ASYNC240 - the test's directories are local and small

from __future__ import annotations

import asyncio
import os
import signal
from pathlib import Path
from typing import Any

import pytest

from services.config import from_mapping
from services.integrations.publish.hook_commands import HookKind, HookPolicy, HookRunner
from services.policies.recovery import hook_policy
from tests.support.waiting import wait_until, wait_until_async
from tests.unit.integrations.publish.samples import failure_context, promotion_context

KIND = HookKind.POST_FAILOVER


class MessageLog(list[str]):
    async def __call__(self, message: str) -> None:
        self.append(message)


def runner(*commands: str, **policy: Any) -> HookRunner:
    runner_policy = HookPolicy(commands={KIND: commands}, **policy)
    return HookRunner(lambda: runner_policy)


async def run(*commands: str, to_the_end: bool = True, **policy: Any) -> tuple[tuple[str, ...], MessageLog]:
    log = MessageLog()
    work = runner(*commands, **policy).run(KIND, promotion_context(), log, to_the_end=to_the_end)
    return await asyncio.wait_for(work, 30), log


async def test_hooks_run_in_order_and_log_their_exit_code_and_output() -> None:
    failures, log = await run(
        "sleep 0.05; echo one", "echo two; echo err >&2; exit 3", "echo {successorHost}"
    )
    assert failures == ("PostFailoverProcesses 2 of 3: exit code 3 (its output ends: two err)",)
    assert [line.partition(" in ")[0] for line in log] == [
        "PostFailoverProcesses 1 of 3 started: sleep 0.05; echo one",
        "PostFailoverProcesses 1 of 3 ended",
        "PostFailoverProcesses 2 of 3 started: echo two; echo err >&2; exit 3",
        "PostFailoverProcesses 2 of 3 ended",
        "PostFailoverProcesses 3 of 3 started: echo {successorHost}",
        "PostFailoverProcesses 3 of 3 ended",
    ]
    assert log[1].endswith("exit code 0; output: one")
    assert log[3].endswith("exit code 3; output: two\nerr")
    assert log[5].endswith("output: db2")


async def test_post_take_master_hooks_get_only_the_two_servers() -> None:
    kind = HookKind.POST_TAKE_MASTER
    command = 'echo "$1 $2 $# $ORC_SUCCESSOR_HOST $ORC_FAILED_HOST ${ORC_FAILED_PORT-none}"'
    policy, log = HookPolicy(commands={kind: (command,)}), MessageLog()
    assert await HookRunner(lambda: policy).run(kind, promotion_context(), log, to_the_end=True) == ()
    assert log[-1].endswith("output: db2:3306 db1:3306 2 db2:3306 db1:3306 none")


async def test_the_first_failure_skips_the_remaining_hooks_unless_all_must_run(tmp_path: Path) -> None:
    failures, _ = await run("exit 1", f"touch {tmp_path}/second", to_the_end=False)
    assert failures == ("PostFailoverProcesses 1 of 2: exit code 1",)
    assert list(tmp_path.iterdir()) == []


async def test_the_environment_has_every_variable_and_nothing_secret(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ORCHESTRAY_PASSWORD", "swordfish!")
    monkeypatch.setenv("RAY_AUTH_TOKEN", "token-of-ray")
    monkeypatch.setenv("ORC_SUCCESSOR_HOST", "stale")
    monkeypatch.setenv("WEBHOOK", "https://hooks.example")
    settings = from_mapping(
        {
            "MySQLTopologyPassword": "${ORCHESTRAY_PASSWORD}",
            "SQLite3DataFile": "x",
            "BackendDB": "sqlite",
            KIND.value: ["env", "echo swordfish! >&2"],
            "HookOutputBytes": 1_000_000,
        },
        env=os.environ,
    ).settings
    log = MessageLog()
    hooks = HookRunner(lambda: hook_policy(settings))
    assert await hooks.run(KIND, failure_context(), log, to_the_end=True) == ()
    lines = log[1].partition("output: ")[2].splitlines()
    environment = dict(line.split("=", 1) for line in lines if "=" in line)
    assert environment["WEBHOOK"] == "https://hooks.example"
    assert environment["ORC_FAILED_HOST"] == "db1"
    assert "ORC_SUCCESSOR_HOST" not in environment
    assert not [name for name in environment if name.startswith("RAY_") or name == "ORCHESTRAY_PASSWORD"]
    assert not any("swordfish" in line for line in log), "neither in a command nor in an output"
    assert log[-1].endswith("output: ***")


async def test_a_hung_hook_is_killed_with_its_children(tmp_path: Path) -> None:
    """One child keeps running in the background, and another ignores SIGTERM."""
    pids = tmp_path / "pids"
    command = (
        f"sleep 300 & echo $! >>{pids}; sh -c \"trap '' TERM; echo \\$\\$ >>{pids}; sleep 300; sleep 300\" & "
        f"echo $$ >>{pids}; echo begun; wait"
    )
    failures, log = await run(command, "echo next", seconds=3)  # time to start the children on a busy machine
    assert failures == (
        "PostFailoverProcesses 1 of 2: was terminated because it took longer than 3 s "
        "(its output ends: begun)",
    )
    assert log[1].endswith("output: begun")
    assert log[3].endswith("output: next")
    started = [int(pid) for pid in pids.read_text().split()]
    assert len(started) == 3
    for pid in started:
        wait_until(lambda pid=pid: not _is_running(pid), 5, f"process {pid} has ended")


async def test_a_hook_that_is_stopped_early_can_clean_up(tmp_path: Path) -> None:
    cleaned, reasons = tmp_path / "cleaned", [""]
    hooks = runner(
        f"trap 'echo x >{cleaned}; exit' TERM; echo >{tmp_path}/runs; sleep 300 & wait", "echo next"
    )
    log = MessageLog()
    work = asyncio.ensure_future(
        hooks.run(KIND, promotion_context(), log, to_the_end=False, stop_reason=lambda: reasons[0])
    )
    await wait_until_async((tmp_path / "runs").exists, 10)
    reasons[0] = "ann cancelled the recovery"
    assert await asyncio.wait_for(work, 10) == (
        "PostFailoverProcesses 1 of 2: was terminated because ann cancelled the recovery",
    )
    assert cleaned.exists()
    assert not any("next" in line for line in log)


def _is_running(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] not in "ZX"
    except OSError:
        return False


async def test_a_background_process_of_a_hook_is_not_waited_for(tmp_path: Path) -> None:
    """The process keeps the hook's output pipe open, and is not killed."""
    pid_file = tmp_path / "pid"
    failures, log = await run(f"sleep 300 & echo $! >{pid_file}; echo done")
    assert failures == ()
    assert log[1].endswith("output: done")
    pid = int(pid_file.read_text())
    assert _is_running(pid)
    os.kill(pid, 9)


async def test_only_the_head_and_the_tail_of_an_output_are_kept() -> None:
    _, log = await run(
        "echo first; head -c 3000000 /dev/zero | tr '\\0' x; echo; echo last", output_bytes=300
    )
    output = log[1].partition("output: ")[2]
    assert output.startswith("first\nxxx")
    assert output.endswith("xxx\nlast")
    assert "bytes omitted" in output
    assert len(output) < 400


async def test_a_hook_inherits_no_input_file_descriptors_or_session() -> None:
    _, log = await run("cat; ls /proc/self/fd | tr '\\n' ' '; echo; ps -o pid=,sid= -p $$")
    descriptors, ids = log[1].partition("output: ")[2].split("\n")
    # Descriptor 3 is the directory that ls reads. The shell does not pass on its script's descriptor.
    assert descriptors.split() == ["0", "1", "2", "3"]
    pid, session = ids.split()
    assert pid == session, "a session of its own: no signal of ours reaches it"


async def test_an_asynchronous_hook_has_a_timeout_and_its_result_is_logged(tmp_path: Path) -> None:
    log = MessageLog()
    hooks = runner(
        f"while ! test -e {tmp_path}/go; do sleep 0.02; done; exit 4 &",
        "sleep 300 & ",
        asynchronous_seconds=5,
    )
    assert await hooks.run(KIND, failure_context(), log, to_the_end=True) == ()
    assert [line for line in log if "started in the background" in line] == log
    (tmp_path / "go").touch()
    await wait_until_async(lambda: len(log) == 4, 15)
    assert "1 of 2 ended" in log[2]
    assert "exit code 4" in log[2]
    assert "took longer than 5 s" in log[3]


async def test_a_timed_out_hook_that_ignores_sigterm_is_killed_on_cancellation(
    tmp_path: Path,
) -> None:
    pid_file = tmp_path / "told"
    text = f"trap 'echo $$ >{pid_file}' TERM; while :; do sleep 0.05; done"
    work = asyncio.ensure_future(run(text, seconds=1))
    await wait_until_async(lambda: pid_file.exists() and pid_file.read_text().strip(), 10)
    work.cancel()
    with pytest.raises(asyncio.CancelledError):
        await work
    wait_until(lambda: not _is_running(int(pid_file.read_text())), 5)


async def test_a_missing_interpreter_is_named_in_the_failure() -> None:
    failures, _ = await run("echo", interpreter="/no/such/shell")
    assert failures == (
        "PostFailoverProcesses 1 of 1: could not be started: /no/such/shell: No such file or directory",
    )


async def test_a_hook_with_an_unquotable_value_is_refused_with_an_explanation() -> None:
    log = MessageLog()
    hooks = runner("ssh {failedHost} uptime")
    failures = await hooks.run(KIND, failure_context(failed_host="$(reboot)"), log, to_the_end=True)
    assert len(failures) == 1
    assert "the value of {failedHost} has characters that cannot be quoted" in failures[0]
    assert "use the environment variable ORC_FAILED_HOST" in log[0]


async def test_a_running_hook_does_not_block_the_event_loop() -> None:
    work = asyncio.ensure_future(run("sleep 0.3"))
    turns = 0
    while not work.done():
        await asyncio.sleep(0.005)
        turns += 1
    assert turns > 20


async def test_cancelling_the_runner_kills_the_hook(tmp_path: Path) -> None:
    pid_file = tmp_path / "pid"
    work = asyncio.ensure_future(run(f"echo $$ >{pid_file}; sleep 300"))
    pid = int(await wait_until_async(lambda: pid_file.exists() and pid_file.read_text().strip()))
    work.cancel()
    with pytest.raises(asyncio.CancelledError):
        await work
    wait_until(lambda: not _is_running(pid), 5)


async def test_empty_commands_are_skipped() -> None:
    assert await run(" ", "&", "") == ((), [])
    assert not runner(" ", "&").has(KIND)
    assert runner(" ", "true &").has(KIND)


async def test_no_script_is_left_behind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    await run("ls $0", "exit 1", "sleep 300", seconds=0.2)
    assert list(tmp_path.iterdir()) == []


async def test_a_hook_does_not_inherit_blocked_signals() -> None:
    """A Ray actor blocks SIGINT. If a hook inherited that, its processes could not be interrupted."""
    before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
    try:
        _, log = await run("grep SigBlk /proc/self/status")
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
    assert log[1].endswith("0000000000000000")
