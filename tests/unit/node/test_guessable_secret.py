"""A node refuses to start raft with a secret that anyone can derive, and with no other configuration."""

import json

import pytest

from services.config import ConfigurationError, from_mapping
from services.node.startup_checks import refuse_unsupported, refuse_unusable_raft_credentials
from tests.support.nodes.node import orchestray

LONE = {"BackendDB": "sqlite", "SQLite3DataFile": "/s/db", "RaftEnabled": True, "RaftDataDir": "/r"}
THREE = LONE | {"RaftNodes": [f"127.0.0.1:{port}" for port in (10008, 10009, 10010)]}
FIX = '"RaftSecret": "${ORCHESTRAY_RAFT_SECRET}"'


@pytest.mark.parametrize(
    "refuse", [refuse_unsupported, refuse_unusable_raft_credentials], ids=["start", "reload"]
)
@pytest.mark.parametrize(
    "keys",
    [
        THREE,
        THREE | {"MySQLTopologyUser": "orc", "RaftSecondSecret": "s" * 16},
        THREE | {"MySQLTopologyCredentialsByHost": {"db1": {"User": "orc", "Password": "of one server"}}},
        LONE | {"RaftBind": "10.0.0.1"},
    ],
)
def test_the_refusal_names_the_line_that_fixes_it(refuse, keys):
    with pytest.raises(ConfigurationError, match="anyone could guess") as refusal:
        refuse(from_mapping(keys).settings)
    assert FIX in str(refusal.value)
    refuse(from_mapping(keys | json.loads(f"{{{FIX}}}"), env={"ORCHESTRAY_RAFT_SECRET": "s" * 16}).settings)


@pytest.mark.parametrize(
    "keys",
    [
        LONE,
        THREE | {"RaftEnabled": False},
        THREE | {"MySQLTopologyUser": "orc", "MySQLTopologyPassword": "short"},
        THREE | {"RaftSSLCertFile": "/c", "RaftSSLPrivateKeyFile": "/k", "RaftSSLCAFile": "/ca"},
    ],
)
def test_other_configurations_start(keys):
    refuse_unsupported(from_mapping(keys).settings)


def test_a_password_in_a_credentials_file_is_enough(tmp_path):
    (file := tmp_path / "my.cnf").write_text("[client]\nuser=orc\npassword=s3cret\n")
    settings = from_mapping(THREE | {"MySQLTopologyCredentialsConfigFile": str(file)}).settings
    refuse_unsupported(settings)
    assert settings.RaftSecret


@pytest.mark.slow
@pytest.mark.parametrize("command", ["serve", "check"])
def test_the_commands_report_the_refusal(tmp_path, command):
    keys = THREE | {"SQLite3DataFile": str(tmp_path / "db"), "RaftDataDir": str(tmp_path / "raft")}
    (file := tmp_path / "conf.json").write_text(json.dumps(keys))
    done = orchestray(command, "--config", str(file))
    assert done.returncode and FIX in done.stdout + done.stderr
    assert not (tmp_path / "raft").exists()
