"""``scripts/chaos --minutes N --seed S [--setup SETUP] [--json FILE]``: run a setup under random faults.

Exit status 0: no rule was violated; 1: at least one was, and the output names the folder with the logs and
the history; 2: the run itself failed.
"""

from __future__ import annotations

import argparse
import json
import random
import secrets
import shutil
import signal
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from types import FrameType
from typing import Any

from services.sandbox.binaries import find_mysqld
from tests.chaos.backends import ON_LOOPBACK
from tests.chaos.checker import check
from tests.chaos.environment import SETUPS, ChaosEnvironment
from tests.chaos.faults import InjectedFault, assign_roles, run_round
from tests.chaos.healing import heal
from tests.chaos.health import HealthWatch
from tests.chaos.history import History
from tests.chaos.network import loopback, networked
from tests.chaos.operations import Operator
from tests.chaos.plan import rounds
from tests.chaos.registrar import Registrar
from tests.chaos.report import as_text, summary
from tests.chaos.workers import run_workers
from tests.support.folders import remove_folders_of_killed_runs, short_directory
from tests.support.nodes.releases import check_out_last_release

_ROLES_SECONDS = 60.0


def main(argv: Sequence[str] | None = None) -> int:
    args = _parse(argv)
    if args.judge:
        return _check_saved_history(args.judge)
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, _interrupted)
    try:
        return _run(args)
    except KeyboardInterrupt:
        print("chaos: interrupted, all processes have been ended", file=sys.stderr)
        return 2
    except Exception:
        traceback.print_exc()
        print(f"chaos: the run failed; {_repeat_command(args)} repeats it", file=sys.stderr)
        return 2


def _parse(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="chaos", description="A whole setup under random faults.")
    parser.add_argument("--minutes", type=float, default=10, help="how long faults are made (10)")
    parser.add_argument("--seed", type=int, help="which faults (a new one each time)")
    parser.add_argument("--setup", choices=(*SETUPS, "workers"), default="raft", help="of the nodes (raft)")
    parser.add_argument("--no-upgrade", action="store_true", help="do not begin with the last release")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write the report there too")
    parser.add_argument("--evidence", type=Path, metavar="FOLDER", help="keep logs and history there")
    parser.add_argument("--judge", type=Path, metavar="FILE", help="only check an earlier run's history.json")
    args = parser.parse_args(argv)
    if args.judge and not args.judge.is_file():
        parser.error(f"--judge: there is no file {args.judge}")
    if args.setup == "workers" and (args.json or args.evidence):
        parser.error("--setup workers only prints its report: omit --json and --evidence")
    if args.minutes <= 0:
        parser.error("--minutes: more than 0")
    if args.seed is None:
        args.seed = secrets.randbelow(1_000_000)
    return args


def _check_saved_history(file: Path) -> int:
    violations = check(History.load(file))
    for violation in violations:
        print(f"VIOLATION of {violation.rule}: {violation.text}")
    return 1 if violations else 0


def _interrupted(_number: int, _frame: FrameType | None) -> None:
    raise KeyboardInterrupt


def _repeat_command(args: argparse.Namespace) -> str:
    command = f"scripts/chaos --minutes {args.minutes:g} --seed {args.seed} --setup {args.setup}"
    return command + " --no-upgrade" * args.no_upgrade


def _run(args: argparse.Namespace) -> int:
    remove_folders_of_killed_runs()
    if args.setup == "workers":
        _log(_repeat_command(args))
        return run_workers(args.seed, args.minutes, _log)
    with ExitStack() as cleanup:
        network, why_not = cleanup.enter_context(networked())
        if args.setup in ON_LOOPBACK:
            network, why_not = loopback(), "this backend listens on loopback only"
        if why_not:
            _log(f"without network faults: {why_not}")
        mysqld, folder = find_mysqld(), short_directory()
        cleanup.callback(shutil.rmtree, folder, ignore_errors=True)
        rng = random.Random(args.seed)
        lossless, net_timeout = rng.random() < 0.75, rng.choice([None, 10])
        _log(f"{_repeat_command(args)}: lossless semi-sync {'on' if lossless else 'off'}, in {folder}")
        env = ChaosEnvironment(
            mysqld, folder, network, cleanup, setup=args.setup, lossless=lossless, net_timeout=net_timeout
        )
        if not args.no_upgrade:
            (folder / "release").mkdir()
            env.earlier_release = check_out_last_release(folder / "release")
        try:
            return _run_and_check(args, env, rng, cleanup)
        except Exception:
            _log(f"the evidence is in {_save_evidence(env, args.evidence)}")
            raise


def _run_and_check(
    args: argparse.Namespace, env: ChaosEnvironment, rng: random.Random, cleanup: ExitStack
) -> int:
    env.start()
    registrar = Registrar(env, random.Random(rng.random()))
    cleanup.callback(registrar.stop)
    registrar.start()
    _heal(env, registrar)
    health = HealthWatch(env)
    cleanup.callback(health.stop)
    health.start()
    done = _run_rounds(args, env, registrar, rng)
    health.stop()
    registrar.stop()
    env.client.stop()
    history = env.collect()
    violations = check(history)
    report = {"seed": args.seed, "setup": args.setup, "minutes": args.minutes}
    report |= summary(history, done, env.manual_repairs, violations)
    print(as_text(report), flush=True)
    if args.json:
        args.json.write_text(json.dumps(report, indent=1))
    if violations or args.evidence:
        _log(f"the evidence is in {_save_evidence(env, args.evidence)}")
    if violations:
        _log(f"{len(violations)} violations; to repeat: {_repeat_command(args)}")
    return 1 if violations else 0


def _run_rounds(
    args: argparse.Namespace, env: ChaosEnvironment, registrar: Registrar, rng: random.Random
) -> list[InjectedFault]:
    stop, done = threading.Event(), list[InjectedFault]()
    until = time.monotonic() + args.minutes * 60
    operator = Operator(env, registrar, rng)
    plans = rounds(args.seed, args.setup, can_cut=env.network.can_cut, upgrades=not args.no_upgrade)
    for number, plan in enumerate(plans, start=1):
        roles = _wait_for_roles(env, rng)
        planned = [
            f"{fault.kind} {fault.way} {fault.role} +{fault.after:g} for {fault.hold:g} s"
            for fault in plan.faults
        ]
        _log(f"round {number}: {'; '.join(planned) or f'{plan.operation}, master-kill +{plan.after:g}'}")
        if plan.operation:
            injected = operator.operate(plan.operation, plan.after)
            if not _heal(env, registrar):
                return done + injected
            injected += operator.kill_master()
        else:
            injected = run_round(env, plan, roles, stop)
        done += injected
        _log(f"round {number}: {', '.join(f'{fault.kind} of {fault.target or None}' for fault in injected)}")
        if not _heal(env, registrar) or time.monotonic() > until:
            return done
    raise AssertionError("the plan has no end")


def _wait_for_roles(env: ChaosEnvironment, rng: random.Random) -> Any:
    deadline = time.monotonic() + _ROLES_SECONDS
    while (found := assign_roles(env, rng.choice)) is None:
        assert time.monotonic() < deadline, "there is no acting node, or no master, in a healthy setup"
        time.sleep(0.2)
    return found


def _heal(env: ChaosEnvironment, registrar: Registrar) -> bool:
    """Wait until the setup is healthy again. Return False if that takes too long."""
    healing = heal(env, registrar)
    env.history.healings.append(healing)
    result = f"NOT healed: {healing.complaint}" if healing.complaint else "healed"
    _log(f"{result} after {healing.seconds:.1f} s; {len(env.manual_repairs)} manual repairs so far")
    return not healing.complaint


def _save_evidence(env: ChaosEnvironment, wanted: Path | None) -> Path:
    """Copy history and logs out of the run's folder, which is removed at the end."""
    folder = wanted or Path(tempfile.mkdtemp(prefix="orchestray-chaos-"))
    folder.mkdir(parents=True, exist_ok=True)
    env.history.save(folder / "history.json")
    (folder / "by-hand.txt").write_text("\n".join(env.manual_repairs))
    for server in getattr(env.topology, "_made", ()):
        for file in (server.general_log_file, server.error_log):
            if file.exists():
                shutil.copy(file, folder / f"{server.name}-{server.port}-{file.name}")
    for node in env.all_nodes:
        for life, output in enumerate(node.outputs()):
            (folder / f"{node.name}-life{life}.log").write_text(output)
    return folder


def _log(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S', time.gmtime())} {text}", flush=True)


if __name__ == "__main__":
    sys.exit(main())
