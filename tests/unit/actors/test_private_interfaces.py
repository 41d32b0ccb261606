"""A private interface of Ray or PyMySQL that has changed is reported."""

import pymysql
import pytest
from ray._private import services
from ray._private.parameter import RayParams

from actors import ray_start, ray_versions
from actors.processes.dashboard import UNGUARDED
from actors.processes.launch import WORKER_VARIABLE
from services.config import ConfigurationError
from services.node.startup_checks import refuse_changed_driver


@pytest.fixture(autouse=True)
def _restore_what_the_hook_changes(monkeypatch):
    for name in ("start_ray_process", "start_api_server", "node_ip_address_from_perspective"):
        monkeypatch.setattr(services, name, getattr(services, name))
    for name in (WORKER_VARIABLE, "RAY_GRAFANA_HOST"):
        monkeypatch.setenv(name, "")


@pytest.mark.parametrize(
    ("name", "message"),
    [("start_api_server", ray_versions.CHANGED), ("node_ip_address_from_perspective", UNGUARDED)],
)
def test_a_missing_function_of_ray_is_reported(name, message, monkeypatch, capsys):
    monkeypatch.delattr(services, name)
    ray_start.lighten(RayParams(node_ip_address="127.0.0.1"), head=True)
    assert message in capsys.readouterr().err


def test_an_unknown_version_of_ray_is_reported(monkeypatch, capsys):
    monkeypatch.setattr(ray_versions, "version", lambda _: "2.99.0")
    ray_start.lighten(RayParams(), head=True)
    assert "Ray 2.99.0 is not supported by the fast start" in capsys.readouterr().err


@pytest.mark.parametrize("name", ["_read_packet", "connect"])
def test_a_changed_driver_is_refused(name, monkeypatch):
    refuse_changed_driver()
    if name == "connect":
        monkeypatch.setattr(pymysql.connections.Connection, name, lambda _: None)
    else:
        monkeypatch.delattr(pymysql.connections.Connection, name)
    with pytest.raises(ConfigurationError, match=name):
        refuse_changed_driver()
