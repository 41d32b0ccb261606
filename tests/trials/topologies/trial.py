"""Plays one topology walk. Any failed check or missed deadline after the set-up is a violation."""

import json
import traceback
from contextlib import ExitStack
from dataclasses import asdict

from tests.trials.console import give_cpu_share
from tests.trials.evidence import Write
from tests.trials.show_watch import ShowWatch
from tests.trials.topologies.group import GroupSite
from tests.trials.topologies.replicated import ReplicatedSite
from tests.trials.topologies.walk import GROUPS
from tests.trials.verdict import Outcome, TrialVerdict, Violation, with_violations
from tests.trials.walks.trial import WalkLog


def run_topology_walk(walk, server_binary, names, starting, logs, *, keep):
    walk_log = WalkLog()
    with ExitStack() as cleanup:
        try:
            with starting:
                if walk.topology in GROUPS:
                    site = GroupSite(walk, server_binary, cleanup, walk_log.note)
                else:
                    site = ReplicatedSite(walk, server_binary, names, cleanup, walk_log.note)
        except Exception:
            return TrialVerdict(Outcome.SETUP_ERROR, traceback.format_exc())
        watch = _watch_show(site)
        cleanup.callback(watch.stop)
        verdict = _play(walk, site, walk_log)
        if verdict.passed:
            writes = [Write(str(port), row, at, at) for row, port, at in site.writers.acknowledged.copy()]
            verdict = with_violations(verdict, watch.violations(writes))
        if keep or not verdict.passed:
            logs.mkdir(parents=True, exist_ok=True)
            (logs / "walk.log").write_text("\n".join([str(walk), *walk_log.lines, site.node.log_text]))
            (logs / "show.log").write_text(watch.timeline())
            (logs / "scenario.json").write_text(json.dumps(asdict(walk), indent=1))
            for server in site.servers:
                (logs / f"{server.port}.err").write_text(server.log_tail(1000))
        return verdict


def _watch_show(site):
    watch = ShowWatch(
        site.node,
        lambda: site.servers[0].key,
        lambda: {str(server.key): str(server.port) for server in site.servers},
        is_managed=True,  # the clients record no hanging commits, so none is excused
        is_excused=lambda _: not site.takes_writes,
    )
    watch.start()
    return watch


def _play(walk, site, walk_log):
    for event, heals in (("heal", False), *walk.steps, ("heal", False), ("check", False)):
        walk_log.note(f"EVENT {event}")
        give_cpu_share(site.node)
        try:
            getattr(site, event)()
            if heals:
                site.heal()
        except Exception as error:
            walk_log.note("".join(traceback.format_tb(error.__traceback__)))
            return TrialVerdict(Outcome.VIOLATION, "", (Violation(event, repr(error)[:300]),))
    return TrialVerdict(Outcome.COMMANDED if site.commands else Outcome.RECOVERED, "")
