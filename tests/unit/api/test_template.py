"""Tests ``orchestray template``, and the HAProxy files that it prints."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from api.cli.main import main
from api.cli.template import TEMPLATES
from services.integrations.proxies.haproxy_configuration import (
    AgentNode,
    ProxiedCluster,
    fill_template,
    without_cut_off_rule,
)
from services.model.keys import InstanceKey
from tests.support.nodes.node import ORCHESTRAY
from tests.support.paths import ROOT

_HAPROXY = ROOT / "deploy" / "haproxy"


def test_every_deployment_file_is_listed_and_printed_unchanged(capsysbinary) -> None:
    """Those of compose.yaml are left out, as it builds from a checkout, and the parts of setup's scripts."""
    assert main(["template"]) == 0
    printed = []
    for line in capsysbinary.readouterr().out.decode().splitlines():
        name, _description = line.split(maxsplit=1)
        assert main(["template", name]) == 0
        printed.append(capsysbinary.readouterr().out)
    files = [
        file
        for file in ROOT.glob("deploy/**/*")
        if file.is_file() and file.parent.name not in ("docker", "setup")
    ]
    assert sorted(printed) == sorted(file.read_bytes() for file in (*files, ROOT / "constraints.txt"))


@pytest.mark.parametrize(
    ("name", "advice"),
    [("alert", "did you mean alerts?"), ("../README.md", "`orchestray template` lists the names")],
)
def test_an_unknown_name_is_a_usage_error(capsys, name: str, advice: str) -> None:
    assert main(["template", name]) == 2
    assert capsys.readouterr() == ("", f"orchestray template: unknown template {name!r}; {advice}\n")


def test_a_full_disk_is_reported_and_a_closed_pipe_is_not() -> None:
    reading, writing = os.pipe()
    os.close(reading)
    full = "orchestray template: [Errno 28] No space left on device\n"
    for target, message in ((writing, ""), ("/dev/full", full)):
        with open(target, "wb") as output:  # noqa: PTH123
            command = [ORCHESTRAY, "template", "systemd"]
            done = subprocess.run(
                command, stdout=output, stderr=subprocess.PIPE, text=True, timeout=30, check=False
            )
        assert (done.returncode, done.stderr) == (1, message)


def test_the_manual_and_the_headers_name_only_existing_templates() -> None:
    files = [*ROOT.glob("docs/**/*.md"), *(ROOT / template.path for template in TEMPLATES.values())]
    text = "\n".join(file.read_text(encoding="utf-8") for file in files)
    assert set(re.findall(r"orchestray template ([a-z][a-z-]*)", text)) == set(TEMPLATES)


def _haproxy_complaints(*files: Path) -> str:
    """Return the output of HAProxy's configuration check if it has an error or a warning."""
    program = shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin:/usr/local/sbin")
    if program is None:
        pytest.skip("there is no haproxy on PATH (Debian: haproxy)")
    command = [program, "-c", *(word for file in files for word in ("-f", file))]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
    return done.stdout + done.stderr if done.returncode or "WARNING" in done.stderr else ""


@pytest.mark.extended
def test_haproxy_accepts_the_template_alone_and_after_defaults_for_http(tmp_path: Path) -> None:
    assert _haproxy_complaints(_HAPROXY / "routing.cfg") == ""
    existing = tmp_path / "haproxy.cfg"
    existing.write_text("defaults\n    mode http\n    option httplog\n")
    assert _haproxy_complaints(existing, _HAPROXY / "routing.cfg") == ""


@pytest.mark.extended
def test_only_a_listener_that_asks_for_the_mysql_check_inherits_it(tmp_path: Path) -> None:
    """HAProxy 3.2 warns if the agent's listener inherits it. In 2.6 only inherited timeouts reveal that."""
    listeners = tmp_path / "haproxy.cfg"
    text = (_HAPROXY / "routing.cfg").read_text()
    text = text[text.index("\nlisten ") :].replace("orders-readers", "orders-readers from mysql-check")
    listeners.write_text(text)
    assert _haproxy_complaints(_HAPROXY / "mysql-check.cfg", listeners) == ""
    listeners.write_text("listen bare\n    bind 127.0.0.1:3310\n    mode tcp\n")
    assert "missing timeouts" in _haproxy_complaints(_HAPROXY / "mysql-check.cfg", listeners)


def _filled(*clusters: ProxiedCluster) -> str:
    nodes = [AgentNode(InstanceKey("127.0.0.2", 3307), 3000, "::1", uses_tls=True)]
    return fill_template((_HAPROXY / "routing.cfg").read_text(), clusters, nodes)


@pytest.mark.extended
def test_haproxy_accepts_several_clusters_with_awkward_names(tmp_path: Path) -> None:
    servers = [InstanceKey("::1", 3306), InstanceKey("127.0.0.1", 3306), InstanceKey("127.0.0.1", 3307)]
    aliases = ("eu/shop", "eu shop", 'a"$HOME\\#é')
    text = _filled(
        *(ProxiedCluster(alias, servers, 3306 + 10 * at, at == 0) for at, alias in enumerate(aliases))
    )
    (tmp_path / "filled.cfg").write_text(text, encoding="utf-8")
    assert _haproxy_complaints(tmp_path / "filled.cfg") == ""
    (tmp_path / "filled.cfg").write_text(without_rule := without_cut_off_rule(text), encoding="utf-8")
    assert _haproxy_complaints(tmp_path / "filled.cfg") == "" and "cut-off" not in without_rule
    assert "192.0.2" not in text and "$HOME" not in text
    assert "\nglobal\n    user haproxy\n    group haproxy\n    hard-stop-after " in text
    assert (text.count(b"caching_sha2_password".hex()), text.count(b"haproxy".hex())) == (2, 6)
    assert len(set(re.findall(r"bind :\d+", text))) == 9


@pytest.mark.parametrize("port", [3306, 3307, 3305, 3303, 65535])
def test_colliding_ports_are_refused(port: int) -> None:
    with pytest.raises(ValueError, match=r"users needs port .* ALIAS=PORT"):
        _filled(ProxiedCluster("orders", [], 3306, True), ProxiedCluster("users", [], port, True))
