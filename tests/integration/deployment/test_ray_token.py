"""``orchestray up`` on a real Ray head without a token. Every other test of a node has one."""

import json
import shutil
import threading

import pytest

from api.cli.ray_head import RayHead
from services.host.ports import free_port
from tests.support.folders import short_directory
from tests.support.nodes.node import ProcessTracker, http_get, orchestray


@pytest.fixture
def open_ray():
    """Yield a folder, the head's address, and the environment of a client that has no token."""
    folder, tracker = short_directory(), ProcessTracker()
    head = RayHead(folder / "ray", dashboard=False, token_file=folder / "token")
    client = {name: value for name, value in head._environment.items() if not name.startswith("RAY_AUTH_")}
    client |= tracker.environment | {"HOME": str(folder)}
    head._environment = client | {"RAY_AUTH_MODE": "disabled"}
    try:
        head.start(threading.Event())
        tracker.session = head._child.pid
        yield folder, head.address, client
    finally:
        tracker.kill_all()
        if head._child is not None:
            head._child.wait()
        shutil.rmtree(folder, ignore_errors=True)


def test_up_refuses_a_ray_without_a_token_unless_the_risk_is_accepted(open_ray):
    folder, address, client = open_ray
    listen = f"127.0.0.1:{free_port()}"
    keys = {"BackendDB": "sqlite", "SQLite3DataFile": str(folder / "db"), "ListenAddress": listen}
    (config := folder / "conf.json").write_text(json.dumps(keys))
    up = ("up", "--ray-address", address, "--config", str(config))
    unrelated_token = client | {"RAY_AUTH_TOKEN": "f" * 64}

    for environment in (client, unrelated_token):
        refused = orchestray(*up, environment=environment)
        assert refused.returncode == 1
        assert "RAY_AUTH_MODE=token. To accept the risk, add --without-token" in refused.stderr
    assert not (folder / "db").exists()

    accepted = orchestray(*up, "--without-token", environment=unrelated_token)
    assert accepted.returncode == 0, accepted.stderr
    assert http_get(f"http://{listen}/health/live")[0] == 200
    status = ("status", "--ray-address", address)
    assert "set RAY_AUTH_MODE=disabled" in orchestray(*status, environment=unrelated_token).stderr
    assert "leader: " in orchestray(*status, environment=client).stdout
