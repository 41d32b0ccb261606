"""The private interfaces of Ray and PyMySQL. An assignment would hide that one of them is gone."""

import pymysql
import pytest
from ray._private import services
from ray._private.parameter import RayParams
from ray.dashboard.modules.usage_stats.usage_stats_head import UsageStatsHead

from services.config import ConfigurationError
from services.node.startup_checks import refuse_changed_driver


@pytest.mark.parametrize(
    "name", ["start_ray_process", "start_api_server", "node_ip_address_from_perspective"]
)
def test_ray_has_the_functions_that_the_start_replaces(name):
    assert callable(getattr(services, name))


def test_ray_has_the_parameters_and_the_usage_reporter_that_the_start_replaces():
    assert {"ray_client_server_port", "worker_path"} <= vars(RayParams()).keys()
    assert "run" in vars(UsageStatsHead)


@pytest.mark.parametrize("name", ["_read_packet", "connect"])
def test_a_changed_driver_is_refused(name, monkeypatch):
    refuse_changed_driver()
    if name == "connect":
        monkeypatch.setattr(pymysql.connections.Connection, name, lambda _: None)
    else:
        monkeypatch.delattr(pymysql.connections.Connection, name)
    with pytest.raises(ConfigurationError, match=name):
        refuse_changed_driver()
