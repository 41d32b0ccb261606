"""Failover trials on real servers. See docs/development/trials.md."""

from __future__ import annotations

import argparse
import json
import re
import shlex
import signal
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import ExitStack
from dataclasses import asdict, replace
from pathlib import Path

from pydantic import TypeAdapter

from services.sandbox.errors import SandboxError
from tests.trials.ailments import with_ailments
from tests.trials.brief.judge import timing_summary
from tests.trials.brief.scenario import BriefScenario, brief_scenario_of
from tests.trials.managed import as_managed
from tests.trials.operations import with_operation
from tests.trials.readiness_trial import with_mistake
from tests.trials.rig import Rig
from tests.trials.scenario import Scenario, Surroundings, scenario_of
from tests.trials.server_settings import needs_keyring
from tests.trials.sites.scenario import SiteScenario, site_scenario_of
from tests.trials.surroundings import with_surroundings
from tests.trials.tls import with_tls
from tests.trials.topologies.walk import TopologyWalk, topology_walk_of
from tests.trials.verdict import Outcome, TrialVerdict
from tests.trials.walks.generator import walk_of
from tests.trials.walks.tiers import PROMISED_TIERS, tier_of
from tests.trials.walks.walk import Walk

_VIOLATION, _SETUP_ERROR, _INTERRUPTED = 1, 3, 130
Trial = Scenario | Walk | TopologyWalk | BriefScenario | SiteScenario


def main() -> int:
    args = _arguments()
    scenarios = list({scenario.name: scenario for scenario in args.trials}.values())
    if args.list:
        print("\n".join(f"{scenario.name}: {scenario}" for scenario in scenarios))
        return 0
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    logs = args.logs or Path(tempfile.mkdtemp(prefix="trials-"))
    logs.mkdir(parents=True, exist_ok=True)
    began = time.monotonic()
    try:
        verdicts = _run(args, scenarios, logs)
    except KeyboardInterrupt:
        return _INTERRUPTED
    except (AssertionError, SandboxError) as error:
        print(f"the trials could not be set up: {error}", file=sys.stderr)
        return _SETUP_ERROR
    (logs / "verdicts.json").write_text(
        json.dumps({name: asdict(verdict) for name, verdict in verdicts.items()})
    )
    totals = Counter(verdict.outcome for verdict in verdicts.values())
    print(f"\nTrials: {len(verdicts)} in {time.monotonic() - began:.0f} s. Logs: {logs}")
    for outcome in Outcome:
        if totals[outcome] or outcome in (Outcome.VIOLATION, Outcome.SETUP_ERROR):
            print(f"{totals[outcome]:5} {outcome.value}")
    for line in timing_summary(verdicts.values()):
        print(line)
    if any(verdicts[scenario.name].violations and _is_promised(scenario) for scenario in scenarios):
        return _VIOLATION
    return _SETUP_ERROR if totals[Outcome.SETUP_ERROR] else 0


def _is_promised(scenario: Trial) -> bool:
    return not isinstance(scenario, Walk) or tier_of(scenario) in PROMISED_TIERS


def _run(args: argparse.Namespace, scenarios: list[Trial], logs: Path) -> dict[str, TrialVerdict]:
    verdicts = {}
    with ExitStack() as cleanup:
        rig = Rig(
            cleanup,
            (scenario.flavour for scenario in scenarios),
            checkout=args.checkout,
            settings=dict(args.set),
            versions={"mysql": args.mysql, "mariadb": args.mariadb},
        )
        if args.topologies:
            rig.prepare_topologies()
        elif args.brief:
            rig.prepare_brief_trials(cleanup, scenarios)
        elif not (args.walk or args.sites):
            if any(map(needs_keyring, scenarios)):
                rig.prepare_keyrings(cleanup)
            rig.start_shared_node(cleanup, scenarios)
        if rig.node:
            cleanup.callback(lambda: (logs / "node.log").write_text(rig.node.log_text))
        run = rig.topology_walk if args.topologies else rig.walk if args.walk else rig.run
        run = rig.brief_trial if args.brief else rig.site_trial if args.sites else run
        pool = ThreadPoolExecutor(args.jobs)
        cleanup.callback(pool.shutdown, cancel_futures=True)
        running = {
            pool.submit(run, scenario, logs / scenario.name, keep=args.keep): scenario
            for scenario in scenarios
        }
        for done in as_completed(running):
            scenario = running[done]
            verdicts[scenario.name] = done.result()
            print(_report(args, scenario, done.result(), logs / scenario.name), flush=True)
    return verdicts


def _report(args: argparse.Namespace, scenario: Trial, verdict: TrialVerdict, logs: Path) -> str:
    if verdict.passed:
        return f"ok    {scenario.name}: {verdict.resumption or verdict.outcome.value} ({scenario})"
    replay = ["scripts/trials", scenario.name if scenario.name.isdigit() else str(logs / "scenario.json")]
    replay += ["--operations"] if args.operations else []
    replay += ["--plain"] if args.plain else []
    replay += ["--no-tls"] if args.no_tls else []
    replay += ["--walk", "--tiers", *map(str, args.tiers)] if args.walk else []
    replay += ["--topologies"] if args.topologies else []
    replay += ["--brief"] if args.brief else []
    replay += ["--sites"] if args.sites else []
    replay += ["--readiness"] if args.readiness else []
    replay += ["--managed"] if args.managed else []
    replay += [f"--{name}={value}" for name in ("mysql", "mariadb") if (value := getattr(args, name))]
    replay += [f"--checkout={args.checkout}"] if args.checkout else []
    replay += [f"--set={key}={json.dumps(value)}" for key, value in args.set]
    lines = [f"{violation.rule}: {violation.text}" for violation in verdict.violations] or [verdict.why]
    label = "ERROR" if not verdict.violations else "FAIL " if _is_promised(scenario) else "tier 3"
    head = f"{label} {scenario.name}: {scenario}"
    return "\n      ".join([head, *lines, f"logs: {logs}  replay: {shlex.join(replay)}"])


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/trials", description=__doc__)
    add = parser.add_argument
    add("trials", nargs="+", metavar="TRIAL", help="a seed, FIRST-LAST, or a scenario.json")
    mode = parser.add_mutually_exclusive_group().add_argument
    mode("--walk", action="store_true", help="a sequence of faults and acts of a DBA on one cluster")
    mode("--topologies", action="store_true", help="walks with host names, external sources and groups")
    mode("--operations", action="store_true", help="request a planned operation instead of causing a fault")
    mode(
        "--managed", action="store_true", help="under a DurabilityPolicy: lift the fault, and expect healing"
    )
    mode("--readiness", action="store_true", help="break an account first: `show` must predict the failover")
    mode("--brief", action="store_true", help="a fault that ends, under a crowd: writes must resume in 10 s")
    mode("--sites", action="store_true", help="an ordinary site, whose DBA does what `show` prints")
    add("--tiers", type=int, nargs="+", choices=(1, 2, 3), default=PROMISED_TIERS, help="of walks (1 2)")
    add("--plain", action="store_true", help="without the drawn server settings, reader and ailments")
    add("--no-tls", action="store_true", help="without TLS to the servers, which half of the seeds have")
    add("--mysql", default="", metavar="VERSION", help="such as 5.7 or 8.0.19, for the odd seeds")
    add("--mariadb", default="", metavar="VERSION", help="10.5 or 11.8, for the even seeds")
    add("--jobs", type=int, default=5, metavar="N", help="trials at a time (5)")
    add("--logs", type=Path, metavar="FOLDER", help="for the logs of failed trials (a new temporary one)")
    add("--keep", action="store_true", help="keep the logs of passed trials too")
    add("--list", action="store_true", help="only print the scenarios")
    add("--checkout", type=Path, metavar="FOLDER", help="judge the orchestray of another checkout")
    add("--set", type=_setting, action="append", default=[], metavar="KEY=JSON", help="a setting of the node")
    args = parser.parse_args()
    kind = TopologyWalk if args.topologies else Walk if args.walk else Scenario
    kind = BriefScenario if args.brief else SiteScenario if args.sites else kind
    if args.plain and kind is not Scenario:
        parser.error("--plain does not apply to walks, brief trials or site trials")
    try:
        args.trials = [scenario for word in args.trials for scenario in _scenarios(word, kind, args)]
    except argparse.ArgumentTypeError as error:
        parser.error(str(error))
    if args.jobs < 1:
        parser.error("--jobs must be at least 1")
    if args.checkout and not (args.checkout / "orchestray" / "__init__.py").is_file():
        parser.error(f"{args.checkout} is not a checkout of orchestray")
    return args


def _scenarios(word: str, kind: type[Trial], args: argparse.Namespace) -> list[Trial]:
    if match := re.fullmatch(r"(\d+)(?:-(\d+))?", word):
        seeds = range(int(match[1]), int(match[2] or match[1]) + 1)
        if not seeds:
            raise argparse.ArgumentTypeError(f"the range {word} is empty")
        return [_draw(seed, args) for seed in seeds]
    try:
        trial = TypeAdapter(kind).validate_json(Path(word).read_bytes())
    except (OSError, ValueError) as error:
        raise argparse.ArgumentTypeError(f"{word} is neither a seed nor a scenario file: {error}") from None
    return [_as_requested(trial, args) if kind is Scenario else trial]


def _draw(seed: int, args: argparse.Namespace) -> Trial:
    if args.topologies:
        return topology_walk_of(seed)
    drawn = _draw_without_tls(seed, args)
    return drawn if args.no_tls else with_tls(drawn, seed)


def _draw_without_tls(seed: int, args: argparse.Namespace) -> Trial:
    if args.brief or args.sites:
        return brief_scenario_of(seed) if args.brief else site_scenario_of(seed)
    if args.walk:
        return walk_of(seed, args.tiers)
    scenario = _as_requested(with_surroundings(scenario_of(seed)), args)
    if args.readiness:
        return with_mistake(scenario)
    return scenario if args.plain else with_ailments(scenario)


def _as_requested(scenario: Scenario, args: argparse.Namespace) -> Scenario:
    if args.plain:
        scenario = replace(scenario, surroundings=Surroundings())
    if args.operations and not scenario.operation:
        return with_operation(scenario)
    return as_managed(scenario) if args.managed and not scenario.policy else scenario


def _setting(word: str) -> tuple[str, object]:
    key, _, value = word.partition("=")
    try:
        return key, json.loads(value)
    except ValueError:
        raise argparse.ArgumentTypeError(f"{word} is not KEY=JSON") from None


if __name__ == "__main__":
    sys.exit(main())
