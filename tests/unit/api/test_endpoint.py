"""The client finds its host's node, and gives that node's login to nobody else."""

import json

import pytest

from api.cli.client import endpoint
from api.cli.client.options import ClientError, Options
from services.host.ports import free_port


@pytest.fixture
def file(tmp_path, monkeypatch):
    login = {"AuthenticationMethod": "basic", "HTTPAuthUser": "dba", "HTTPAuthPassword": "secret"}
    store = {"BackendDB": "sqlite", "SQLite3DataFile": str(tmp_path / "db")}
    (file := tmp_path / "node.json").write_text(json.dumps({"ListenAddress": ":3017", **store, **login}))
    monkeypatch.setattr(endpoint, "_NODE_FILES", (tmp_path / "missing.json", file))
    monkeypatch.setattr(endpoint, "DEFAULT_API", f"http://127.0.0.1:{free_port()}")
    return file


@pytest.mark.usefixtures("file")
def test_the_address_and_login_come_from_the_nodes_file_unless_an_endpoint_is_given():
    found = endpoint.find_api(Options())
    assert (found.url, found.headers["Authorization"]) == (
        "http://127.0.0.1:3017/api",
        "Basic ZGJhOnNlY3JldA==",
    )
    assert endpoint.find_api(Options(auth="a:b")).headers["Authorization"] == "Basic YTpi"
    assert "Authorization" not in endpoint.find_api(Options(api="http://127.0.0.2:3000")).headers


def test_an_invalid_file_is_named_and_a_missing_one_is_no_error(file):
    file.write_text("{")
    with pytest.raises(ClientError, match=r"ORCHESTRATOR_API.*node\.json"):
        endpoint.find_api(Options())
    file.unlink()
    assert endpoint.find_api(Options()).url == f"{endpoint.DEFAULT_API}/api"
