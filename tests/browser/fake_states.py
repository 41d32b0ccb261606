"""Renders the web page from fake state, for clusters too large or unusual to start. No node is needed."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from playwright.sync_api import Browser, Page, Route

WEB = Path(__file__).parents[2] / "api" / "web"
URL = "http://page.localhost/web/"
_TYPES = {".html": "text/html", ".css": "text/css", ".svg": "image/svg+xml"}
_NOW = "2026-03-14T02:16:40Z"
NO_KEY = {"Hostname": "", "Port": 0}

_STREAM = """([standing, clusters]) => { window.EventSource = class extends EventTarget {
    constructor() {
        super();
        const event = (name, data) => new MessageEvent(name, { data: JSON.stringify(data) });
        const say = (name, data) => this.dispatchEvent(event(name, data));
        setTimeout(() => say('clusters', { IsComplete: true, Clusters: clusters, Gone: [] }));
        this.timer = setInterval(() => say('standing', standing), 500);
    }
    close() { clearInterval(this.timer); }
}; }"""

State = dict[str, Any]

STANDING: State = {
    "Time": _NOW, "Node": "one", "ActingNode": "one", "Term": 1, "IsHealthy": True, "Error": "", "Faults": [],
    "LostMembers": "", "Impairments": [],
    "Warnings": [], "RecoveriesEnabled": True, "RecoveriesOff": "", "CountUnacknowledged": 0,
    "RunningOperations": [], "Tone": "ok", "Headline": "All is well.", "HeadlineClusters": [], "Detail": "",
    "Title": "All is well",
}  # fmt: skip


def server(name: str, source: str = "", **more: object) -> State:
    """Return the state of a healthy server, as the page receives it."""
    state: State = {
        "InstanceKey": _key(name), "Name": name, "Role": "replica" if source else "master",
        "SourceKey": _key(source), "Depth": 1 if source else 0, "CountReplicas": 0, "Tone": "ok", "Brief": "",
        "Sentence": "", "IsReachable": True, "Link": "replicates" if source else "none",
        "Receiver": "running", "Applier": "running", "LagSeconds": 0, "LagTrend": [], "DelaySeconds": 0,
        "QueuedTransactions": 0, "Error": "", "IsReadOnly": bool(source), "Version": "8.4.6",
        "Flavor": "MySQL", "DataCenter": "fra1", "Region": "", "Environment": "", "HasBinlog": True,
        "BinlogFormat": "ROW", "IsSemiSync": False, "GtidMode": "ON", "ErrantGtidSet": "", "CountErrant": 0,
        "PromotionRule": "neutral", "IfMasterDied": "", "Downtime": None, "Maintenance": "", "Tags": [],
        "Pools": [], "Channels": [], "Group": None, "IsLagging": False, "ExternalSources": [],
        "Moving": {"ExecutedGtidSet": "", "BinlogCoordinates": "", "UptimeSeconds": 1, "LastSeen": _NOW},
    }  # fmt: skip
    return state | more


def cluster(name: str, master: str = "db1", **more: object) -> State:
    """Return the state of a healthy cluster, as the page receives it."""
    successor = {
        "Outcome": "safe",
        "InstanceKey": _key("db2"),
        "Name": "db2",
        "Seconds": 0.2,
        "Loss": "nothing lost",
    }
    state: State = {
        "ClusterName": f"{name}-{master}:3306", "ClusterAlias": name, "ClusterId": name, "State": "Healthy",
        "Tone": "ok", "Rank": 9, "Sentence": "", "MasterKey": _key(master), "MasterName": master,
        "IsMasterReachable": True, "CountInstances": 3, "CountFindings": 0, "LagSeconds": 0,
        "LagTrend": [0] * 30, "IsLagging": False, "Findings": [], "Running": [], "Untested": [],
        "Severity": "info", "RecoveriesOffDetail": "",
        "Protection": {"Kind": "lossless", "Word": "Lossless", "Detail": "1 ack", "Sentence": ""},
        "Successor": successor | {"Reason": ""}, "HeldBackBy": "", "RecoveriesOff": "", "RecoveryUID": "",
        "CandidateKey": successor["InstanceKey"], "CandidateName": successor["Name"], "IsBlocked": False,
        "Flavor": "MySQL", "Versions": ["8.4.6"], "HasNodeFault": False,
    }  # fmt: skip
    return state | more


def _key(name: str) -> State:
    return {"Hostname": name, "Port": 3306} if name else NO_KEY


def draw(browser: Browser, path: str, clusters: Sequence[State], servers: Sequence[State] = ()) -> Page:
    """Open the page at ``path``, and expose its ``store`` module so that tests can change the state."""
    replies: Mapping[str, object] = {
        "v2/overview": {"Standing": STANDING, "Clusters": clusters},
        f"v2/clusters/{path.rpartition('/')[2]}/tree": {"Cluster": clusters[0], "Servers": servers},
        f"v2/clusters/{clusters[0]['ClusterAlias']}/record": {"MasterKey": NO_KEY},
        "v2/session": {
            "User": "",
            "MayChange": True,
            "WhyNot": "",
            "Version": "1",
            "Time": _NOW,
            "Message": "",
        },
    }

    def fulfill(route: Route) -> None:
        address = route.request.url.partition("?")[0]
        if "/api/" in address:
            reply = replies.get(address.partition("/api/")[2])
            route.fulfill(
                status=200 if reply else 404, body=json.dumps(reply), content_type="application/json"
            )
            return
        file = WEB / address.removeprefix(URL)
        file = file if file.is_file() else WEB / "index.html"
        route.fulfill(body=file.read_bytes(), content_type=_TYPES.get(file.suffix, "text/javascript"))

    page = browser.new_page(viewport={"width": 1280, "height": 800})
    page.route("**/*", fulfill)
    page.add_init_script(f"({_STREAM})({json.dumps([STANDING, clusters])})")
    page.goto(URL + path)
    page.locator(".rows .row, .card").first.wait_for()
    page.evaluate("async () => { window.store = await import(new URL('store.js', document.baseURI)); }")
    return page


class CpuMeter:
    """Measures the CPU time of a page's main thread for a script and the next frames, regardless of load."""

    def __init__(self, page: Page) -> None:
        self._page = page
        self._session = page.context.new_cdp_session(page)
        self._session.send("Performance.enable", {"timeDomain": "threadTicks"})
        self._idle_ms = 0.0
        self._idle_ms = min(self.cpu_ms("") for _ in range(5))

    def cpu_ms(self, script: str) -> float:
        before = self._cpu_seconds()
        self._page.evaluate(
            f"async () => {{ {script}; await new Promise(done => setTimeout(done, 20));"
            "const frame = () => new Promise(done => requestAnimationFrame(done));"
            "await frame(); await frame(); }"
        )
        return (self._cpu_seconds() - before) * 1000 - self._idle_ms

    def min_cpu_ms(self, script: str, *, before: str) -> float:
        """Return the minimum of several runs, each after the script ``before``. Other load only adds time."""
        found = []
        for _ in range(4):
            self.cpu_ms(before)
            found.append(self.cpu_ms(script))
        return min(found)

    def _cpu_seconds(self) -> float:
        metrics = self._session.send("Performance.getMetrics")["metrics"]
        return float(next(metric["value"] for metric in metrics if metric["name"] == "TaskDuration"))
