"""A DBA on call, who compares the alert, the log, `orchestray show` and the page, and follows the remedy."""

import re
from contextlib import contextmanager
from urllib.parse import urlencode

from services.host.ports import free_port
from tests.support.changes.dba_actions import run_command
from tests.support.nodes.node import http_get, key_of, orchestray
from tests.support.outside.prometheus import prometheus

SETTINGS = {"InstancePollSeconds": 1, "RejoinPolicy": "none", "ClusterNameToAlias": {".": "shop"}}
_EXIT_STATUS = {"warning": 1, "critical": 2}
_TONES = {"warning": "warn", "critical": "down"}


class OnCall:
    def __init__(self, cluster, port):
        self.cluster, self._port = cluster, port

    def query(self, expression):
        status, reply = http_get(
            f"http://127.0.0.1:{self._port}/api/v1/query?{urlencode({'query': expression})}"
        )
        return reply["data"]["result"] if status == 200 else []

    def alerts(self, expression="ALERTS"):
        """Return the labels of the pending and firing alerts about clusters."""
        series = (row["metric"] for row in self.query(expression))
        return [labels for labels in series if labels["alertname"].startswith("MySQL")]

    def show(self, *words):
        return orchestray("show", *words, "-U", self.cluster.node.url)

    def page(self):
        (state,) = self.cluster.node.api("v2/overview")["Clusters"]
        return state

    def _on_page(self, code, server):
        states = self.cluster.node.api("v2/overview")["Clusters"]
        found = (finding for state in states for finding in state["Findings"])
        return [one for one in found if (one["Code"], key_of(one["InstanceKey"])) == (code, str(server.key))]

    def is_told(self, severity, code, server, *words):
        """Assert that all four report the finding, and none that is worse. Return what `show` prints."""
        cluster = self.cluster
        cluster.until(lambda: self._on_page(code, server), 60)
        cluster.node.wait_for_log(re.escape(f"{code}: {server.key} ({severity})"), 30)
        wanted = f'ALERTS{{severity="{severity}"}} and on (cluster) orchestray_finding{{code="{code}"}}'
        cluster.until(lambda: self.alerts(wanted))
        cluster.until(lambda: self.page()["Severity"] == severity)
        shown = self.show(str(server.key))
        assert shown.returncode == _EXIT_STATUS[severity], shown.stdout
        assert self.page()["Tone"] == _TONES[severity]
        (section,) = (part for part in shown.stdout.split("\n\n") if f"{server.key}  {code}\n" in part)
        (finding,) = self._on_page(code, server)
        assert section.startswith(severity.upper()) and f"Remedy: {finding['Remedy']}" in section
        for word in words:
            assert word in section and word in cluster.node.log_text, section
        if severity == "warning":
            cluster.until(lambda: not self.alerts('ALERTS{severity="critical"}'))
        return section

    def follow(self, section, *names):
        """Run the commands with these names as they are printed, or else the first one."""
        commands = [command.split() for command in re.findall(r"`orchestray -c ([^`]+)`", section)]
        chosen = [next(words for words in commands if words[0] == name) for name in names] or commands[:1]
        assert chosen, section
        return [run_command(self.cluster, *words) for words in chosen][-1]

    def sees_the_end(self, code, server):
        self.cluster.until(lambda: not self._on_page(code, server), 100)
        self.cluster.node.wait_for_log(re.escape(f"{server.key}: {code} has ended"), 30)

    def all_is_well(self):
        self.cluster.until(lambda: not self.page()["Running"], 100)
        self.cluster.until(lambda: self.page()["Severity"] == "info" and not self.alerts(), 100)
        self.cluster.until(lambda: self.show().stdout.startswith("OK"))


@contextmanager
def on_call(cluster, folder):
    """Watch a cluster whose node has started."""
    port = free_port()
    with prometheus(folder, port, cluster.node.port):
        watcher = OnCall(cluster, port)
        cluster.until(lambda: watcher.query("orchestray_leader"), 60)
        yield watcher
