"""Start servers and a node, and take the screenshots for the documentation.

Run this through scripts/pictures, which creates the private namespaces that it needs.
"""

from __future__ import annotations

import argparse
import base64
import json
import os
import re
import shutil
import socket
import subprocess
import tempfile
import urllib.request
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from pictures_stage import CLUSTERS, SETTINGS, NamedTopology, address, cause_problems, wait_until
from playwright.sync_api import Page, sync_playwright

from scripts.benchmarks.harness import Service
from services.sandbox.binaries import find_mysqld
from services.sandbox.topology import new_folder

_FOLDER = Path(__file__).resolve().parent.parent / "docs" / "images"
_FONTS = """<?xml version="1.0"?><!DOCTYPE fontconfig SYSTEM "fonts.dtd"><fontconfig>
<include>/etc/fonts/fonts.conf</include>{}</fontconfig>"""
_FONT = """<match target="pattern"><test name="family"><string>{}</string></test>
<edit name="family" mode="assign" binding="strong"><string>Inter</string></edit></match>"""
_SETTLES_MS = 500
"""The pause before a screenshot, in which the page's last request completes."""
_QUALITY = 80
"""The WebP quality: half the size of PNG, without a visible difference."""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", nargs="?", type=Path, default=_FOLDER)
    parser.add_argument("--only", default="", help="comma-separated names of the pictures to take")
    options = parser.parse_args()
    options.folder.mkdir(parents=True, exist_ok=True)
    with ExitStack() as cleanups:
        work = Path(cleanups.enter_context(tempfile.TemporaryDirectory(prefix="pictures-")))
        _prepare_namespaces(work)
        _take_pictures(
            _start_clusters(work, cleanups), options.folder, set(filter(None, options.only.split(",")))
        )


def _prepare_namespaces(work: Path) -> None:
    """Set up host names, fonts and the loopback device, which is down in a new network namespace."""
    hosts = work / "hosts"
    names = [f"{address(host)} {host}" for cluster in CLUSTERS for host in cluster.hosts]
    hosts.write_text("\n".join(["127.0.0.1 localhost orc-1", *names, ""]))
    subprocess.run(["mount", "--bind", str(hosts), "/etc/hosts"], check=True)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    socket.sethostname("orc-1")
    (work / "fonts.conf").write_text(
        _FONTS.format("".join(map(_FONT.format, ("system-ui", "sans-serif", "sans"))))
    )
    os.environ["FONTCONFIG_FILE"] = str(work / "fonts.conf")


def _start_clusters(work: Path, cleanups: ExitStack) -> Service:
    """Start the clusters, and return a node that knows them."""
    mysqld, topologies = find_mysqld(), {}
    for cluster in CLUSTERS:
        topology = topologies[cluster.alias] = NamedTopology(mysqld, new_folder("pictures-"), cluster)
        topology.accounts = next(iter(topologies.values())).accounts
        cleanups.callback(topology.stop)
        topology.start()
    account = topologies["orders"].accounts.orchestray
    seeds = [str(topology.master.key) for topology in topologies.values()]
    login = {"MySQLTopologyUser": account.user, "MySQLTopologyPassword": account.password}
    service = Service(
        work,
        {**SETTINGS, **login, "RecoveryPeriodBlockSeconds": 3600, "DiscoverySeeds": seeds},
        dashboard=True,
    )
    cleanups.callback(service.stop)
    get = partial(_get, service.url)
    servers = sum(cluster.spec.servers for cluster in CLUSTERS)
    wait_until(lambda: len(get("all-instances") or ()) == servers, f"{servers} servers are known")
    wait_until(lambda: all(server["IsLastCheckValid"] for server in get("all-instances")), "all are polled")
    cause_problems(topologies, partial(_change, service.url))
    inventory, invoices = topologies["inventory"], topologies["invoices"]
    inventory.master.kill()
    for server in (invoices.master, invoices.replicas[1]):
        server.signal_kill()
    states = {
        "inventory": "Recovered",
        "invoices": "No master",
        "search": "No successor",
        "orders": "Degraded",
    }

    def is_as_wanted() -> bool:
        found = {entry["ClusterAlias"]: entry["State"] for entry in get("v2/overview")["Clusters"]}
        return found.items() >= states.items()

    wait_until(is_as_wanted, f"clusters are {states}")
    return service


def _get(url: str, path: str) -> Any:
    try:
        with urllib.request.urlopen(f"{url}/api/{path}", timeout=20) as reply:
            return json.load(reply)
    except OSError:
        return None


def _change(url: str, path: str) -> None:
    with urllib.request.urlopen(f"{url}/api/{path}", timeout=60) as reply:
        assert json.load(reply)["Code"] == "OK", path


def _recovery(url: str, alias: str) -> str:
    found = _get(url, "v2/recoveries")["Recoveries"]
    return next(f"recovery/{entry['UID']}" for entry in found if entry["ClusterAlias"] == alias)


def _plan(page: Page) -> None:
    page.get_by_role("button", name="Make master…").click()
    page.get_by_role("button", name="Switch master").wait_for()


def _screenshot(page: Page) -> bytes:
    options = {"format": "webp", "quality": _QUALITY}
    shot = page.context.new_cdp_session(page).send("Page.captureScreenshot", options)
    return base64.b64decode(shot["data"])


def _show_probe(page: Page, service: Service) -> None:
    """Open a probe's log in Ray's dashboard."""
    found = re.search(r"Ray dashboard (\S+), token in (\S+)", service.output())
    assert found is not None, "the node runs with --dashboard"
    url, token = found[1], Path(found[2]).read_text().strip()
    page.set_extra_http_headers({"Authorization": f"Bearer {token}"})
    page.goto(f"{url}/#/actors")
    link = page.get_by_role("row").filter(has_text="probe-pack:0").get_by_role("link", name="Log").first
    page.goto(f"{url}/{link.get_attribute('href')}")
    page.get_by_label("Keyword").fill("read_only")
    page.get_by_text("lag_seconds").first.wait_for()
    page.get_by_text("stderr").first.evaluate("tab => scrollBy(0, tab.getBoundingClientRect().top - 170)")


def _take_pictures(service: Service, folder: Path, only: set[str]) -> None:
    url, program = service.url, shutil.which("chromium")
    if program is None:
        raise SystemExit("pictures: chromium is missing")
    views = {
        "overview": "",
        "cluster": "cluster/orders",
        "server": "cluster/orders/orders-db7/3306",
        "plan": "cluster/orders/orders-db2/3306",
        "rehearsal": "rehearsal/orders",
        "recovery": _recovery(url, "inventory"),
        "refused": _recovery(url, "invoices"),
        "recoveries": "recoveries",
        "audit": "audit",
        "nodes": "nodes",
        "phone": "",
    }
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program)
        page = browser.new_page(viewport={"width": 1280, "height": 800}, reduced_motion="reduce")
        for name, path in views.items():
            if only and name not in only:
                continue
            if name == "phone":
                page.set_viewport_size({"width": 390, "height": 844})
            page.goto(f"{url}/web/{path}")
            page.locator(".card, .rows .c-name, .recoveries .c-what, .verdict, .event").first.wait_for()
            if name == "plan":
                _plan(page)
            page.wait_for_timeout(_SETTLES_MS)
            for scheme in ("light", "dark"):
                page.emulate_media(color_scheme=scheme)
                (folder / f"{name}-{scheme}.webp").write_bytes(_screenshot(page))
        if not only or "dashboard" in only:
            page = browser.new_page(viewport={"width": 1280, "height": 800})
            _show_probe(page, service)
            page.wait_for_timeout(4 * _SETTLES_MS)
            (folder / "dashboard.webp").write_bytes(_screenshot(page))
        browser.close()


if __name__ == "__main__":
    main()
