"""The resources that all trials share: a network with no route out, one node, and server binaries."""

from __future__ import annotations

import itertools
import os
import secrets
import shutil
import tempfile
import threading
from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path

from services.sandbox.accounts import Accounts
from services.sandbox.flavours import MARIADB
from services.sandbox.kinds import find_server_binary
from tests.chaos.network import Host, networked
from tests.chaos.node import ChaosNode
from tests.support.changes.healing import copy_hook
from tests.support.nodes.node import settings_of
from tests.support.waiting import wait_until
from tests.trials import managed
from tests.trials.brief import site as brief_site
from tests.trials.brief.scenario import BriefScenario
from tests.trials.brief.trial import BriefTrial
from tests.trials.cluster import SETUP_SECONDS, Cluster
from tests.trials.console import Console, give_cpu_share
from tests.trials.managed_trial import ManagedTrial
from tests.trials.monitoring import LABEL_QUERY
from tests.trials.operation_trial import OperationTrial
from tests.trials.readiness_trial import ReadinessTrial
from tests.trials.route import route_hook
from tests.trials.scenario import NODE, Scenario
from tests.trials.server_settings import needs_keyring, with_local_keyrings
from tests.trials.sites.scenario import SiteScenario
from tests.trials.sites.site import NODE_SETTINGS, OrdinarySite
from tests.trials.sites.trial import SiteTrial
from tests.trials.topologies.names import HostNames
from tests.trials.topologies.trial import run_topology_walk
from tests.trials.topologies.walk import TopologyWalk
from tests.trials.trial import Trial
from tests.trials.verdict import TrialVerdict
from tests.trials.walks.site import Site
from tests.trials.walks.trial import WalkLog, WalkTrial, node_settings
from tests.trials.walks.walk import Walk

_PREFIX = "orchestray_trials-"
_MEMORY = Path("/dev/shm")
_MEMORY_NEEDED = 6 * 2**30
_SETTINGS = {
    "InstancePollSeconds": 5,
    "RecoverIntermediateMasterClusterFilters": ["*"],
    "ProbeActorsMax": 2,
    "MySQLHostnameResolveMethod": "none",
    "ReplicationCredentialsQuery": MARIADB.account_query,
    "AuthenticationMethod": "basic",
    "HTTPAuthUser": "trials",
}


class Rig:
    """Moves this process into a network namespace, so it must be created before any thread is started."""

    def __init__(
        self,
        cleanup: ExitStack,
        flavours: Iterable[str],
        *,
        checkout: Path | None,
        settings: Mapping[str, object],
        versions: Mapping[str, str],
    ) -> None:
        self._programs = {
            flavour: find_server_binary(flavour, version=versions[flavour]) for flavour in set(flavours)
        }
        self._network, why_not = cleanup.enter_context(networked())
        assert not why_not, why_not
        self._folder = _scratch_folder()
        cleanup.callback(shutil.rmtree, self._folder, ignore_errors=True)
        self._accounts = Accounts.random()
        self._numbers = itertools.count(1)
        self._starting = threading.Lock()
        password = secrets.token_urlsafe(12)
        # The node and the commands inherit this environment.
        os.environ.update(ORCHESTRATOR_AUTH_USER="trials", ORCHESTRATOR_AUTH_PASSWORD=password, no_proxy="*")
        if checkout is not None:
            os.environ["PYTHONPATH"] = str(checkout.resolve())
        self._settings = settings_of(self._accounts.orchestray, HTTPAuthPassword=password) | _SETTINGS
        self._overrides = settings
        self.node: ChaosNode | None = None

    def start_shared_node(self, cleanup: ExitStack, scenarios: Sequence[Scenario]) -> None:
        """Start the node that all trials share. A walk has a node of its own."""
        is_managed = any(scenario.policy for scenario in scenarios)
        own = managed.settings(copy_hook(self._folder, "t*/*")) if is_managed else {}
        if any(scenario.is_routed for scenario in scenarios):
            own["PostMasterFailoverProcesses"] = [route_hook(self._folder)]
        self.node = self._new_node(self._network.host(NODE), {**own, "DetectInstanceAliasQuery": LABEL_QUERY})
        self._start_shared_node(cleanup)

    def _start_shared_node(self, cleanup: ExitStack) -> None:
        cleanup.callback(self.node.destroy)
        self.node.start()
        wait_until(lambda: self.node.leads, SETUP_SECONDS, lambda: self.node.log_text)
        give_cpu_share(self.node)

    def prepare_keyrings(self, cleanup: ExitStack) -> None:
        folder = cleanup.enter_context(tempfile.TemporaryDirectory())  # /dev/shm may forbid programs
        self._with_keyrings = with_local_keyrings(self._programs["mysql"], Path(folder))

    def _new_node(self, host: Host, settings: Mapping[str, object]) -> ChaosNode:
        (self._folder / host.name).mkdir()
        all_settings = {**self._settings, **settings, **self._overrides}
        return ChaosNode(host.name, host, self._folder / host.name, all_settings)

    def walk(self, walk: Walk, logs: Path, *, keep: bool) -> TrialVerdict:
        folder, walk_log = self._folder / f"w{next(self._numbers)}", WalkLog()
        folder.mkdir()
        site = Site(walk, self._programs[walk.flavour], self._accounts, self._network, folder, walk_log.note)
        node = self._new_node(self._network.host(site.node_host), node_settings(site))
        try:
            return WalkTrial(site, node, walk_log).run(self._starting, logs, keep=keep)
        finally:
            self._network.remove_host(site.node_host)
            shutil.rmtree(node.folder, ignore_errors=True)

    def prepare_topologies(self) -> None:
        self._names = HostNames(self._folder)

    def topology_walk(self, walk: TopologyWalk, logs: Path, *, keep: bool) -> TrialVerdict:
        return run_topology_walk(
            walk, self._programs[walk.flavour], self._names, self._starting, logs, keep=keep
        )

    def prepare_brief_trials(self, cleanup: ExitStack, scenarios: Sequence[BriefScenario]) -> None:
        self._names = HostNames(self._folder)
        if not all(scenario.restarts_node for scenario in scenarios):
            self.node = self._new_brief_node(NODE)
            self._start_shared_node(cleanup)

    def _new_brief_node(self, name: str) -> ChaosNode:
        host = self._network.host(name)
        return self._new_node(host, brief_site.node_settings(self._folder, host))

    def brief_trial(self, scenario: BriefScenario, logs: Path, *, keep: bool) -> TrialVerdict:
        """Run a brief trial. It has a node of its own only if it restarts the node."""
        folder, program = self._folder / f"b{next(self._numbers)}", self._programs[scenario.flavour]
        folder.mkdir()
        site = brief_site.BriefSite(scenario, program, self._accounts, self._network, folder, self._names)
        with ExitStack() as cleanup:
            node = self.node
            if scenario.restarts_node:
                node = self._new_brief_node(f"{NODE}-{folder.name}")
                cleanup.callback(shutil.rmtree, node.folder, ignore_errors=True)
                cleanup.callback(self._network.remove_host, node.name)
                cleanup.callback(node.destroy)
            return BriefTrial(site, node).run(self._starting, logs, keep=keep)

    def site_trial(self, scenario: SiteScenario, logs: Path, *, keep: bool) -> TrialVerdict:
        """Run a site trial. It has a node of its own, because remedies change the configuration."""
        folder, program = self._folder / f"s{next(self._numbers)}", self._programs[scenario.flavour]
        folder.mkdir()
        site = OrdinarySite(scenario, program, self._accounts, self._network, folder)
        with ExitStack() as cleanup:
            node = self._new_node(self._network.host(site.node_name), NODE_SETTINGS)
            cleanup.callback(shutil.rmtree, node.folder, ignore_errors=True)
            cleanup.callback(self._network.remove_host, node.name)
            cleanup.callback(node.destroy)
            return SiteTrial(site, node).run(self._starting, logs, keep=keep)

    def run(self, scenario: Scenario, logs: Path, *, keep: bool) -> TrialVerdict:
        folder = self._folder / f"t{next(self._numbers)}"
        cluster = Cluster(scenario, self._programs[scenario.flavour], self._accounts, self._network, folder)
        if needs_keyring(scenario):
            cluster.program = self._with_keyrings
        kind = OperationTrial if scenario.operation else ManagedTrial if scenario.policy else Trial
        kind = ReadinessTrial if scenario.mistake else kind
        return kind(cluster, Console(self.node, cluster)).run(self._starting, logs, keep=keep)


def _scratch_folder() -> Path:
    """Create a folder, in memory if it fits: dozens of servers that sync to one disk stall each other."""
    in_memory = _MEMORY.is_dir() and shutil.disk_usage(_MEMORY).free > _MEMORY_NEEDED
    for left in (*_MEMORY.glob(f"{_PREFIX}*-*"), *Path("/tmp").glob(f"{_PREFIX}*-*")):
        pid = left.name.split("-")[1]
        if pid.isdigit() and not Path("/proc", pid).exists():  # left by a run that was killed
            shutil.rmtree(left, ignore_errors=True)
    return Path(tempfile.mkdtemp(prefix=f"{_PREFIX}{os.getpid()}-", dir=_MEMORY if in_memory else "/tmp"))
