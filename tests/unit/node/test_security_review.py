"""``orchestray check`` names each weak setting, and its line removes the weakness."""

import json

import pytest

from api.cli.main import main
from services.config import from_mapping
from services.node.security_review import review_security
from tests.support.paths import ROOT

SECRETS = ("PASSWORD", "API_PASSWORD", "READ_PASSWORD", "RAFT_SECRET", "ZK_PASSWORD")
ENVIRONMENT = {f"ORCHESTRAY_{name}": "a secret of some length" for name in SECRETS}
PRODUCTION = json.loads((ROOT / "deploy" / "orchestray.conf.json").read_text()) | {"EnvironmentFile": ""}
NO_RAFT_TLS = dict.fromkeys(("RaftSSLCertFile", "RaftSSLPrivateKeyFile", "RaftSSLCAFile"), "")
BACKEND = {
    "BackendDB": "mysql",
    "RaftEnabled": False,
    **{f"MySQLOrchestrator{name}": "orc" for name in ("Host", "Database", "User")},
}


def review(keys):
    return review_security(from_mapping(keys, env=ENVIRONMENT), ())


def test_the_production_configuration_has_no_weakness_and_no_warning():
    assert review(PRODUCTION) == []
    assert from_mapping(PRODUCTION, env=ENVIRONMENT, strict=True).warnings == ()


@pytest.mark.parametrize(
    ("change", "keys"),
    [
        ({"AuthenticationMethod": ""}, ["AuthenticationMethod"]),
        ({"AuthenticationMethod": "", "ReadOnly": True}, ["AuthenticationMethod"]),
        ({"AuthenticationMethod": "", "ListenAddress": "127.0.0.1:3000"}, []),
        ({"AuthenticationMethod": "none"}, ["AuthenticationMethod"]),
        ({"AuthenticationMethod": "none", "ReadOnly": True}, ["AuthenticationMethod"]),
        ({"AuthenticationMethod": "proxy", "AuthProxies": ["0.0.0.0/0"]}, ["AuthProxies"]),
        *(({"AuthenticationMethod": method}, []) for method in ("proxy", "token", "multi")),
        ({"PrometheusWithoutPassword": True}, ["PrometheusWithoutPassword"]),
        ({"UseSSL": False}, ["UseSSL"]),
        (NO_RAFT_TLS, []),
        ({**NO_RAFT_TLS, "RaftSecret": ""}, ["RaftSecret"]),
        ({"MySQLTopologyUseMutualTLS": False}, ["MySQLTopologyUseMutualTLS"]),
        ({"MySQLTopologySSLSkipVerify": True}, ["MySQLTopologySSLSkipVerify"]),
        ({"MySQLTopologySSLVerifyHostname": False}, ["MySQLTopologySSLVerifyHostname"]),
        ({"MySQLTopologySSLVerifyHostname": False, "MySQLTopologySSLCAFile": ""}, ["MySQLTopologySSLCAFile"]),
        (BACKEND, ["MySQLOrchestratorUseMutualTLS", "MySQLOrchestratorSSLCAFile"]),
        ({"AllowCleartextPasswords": True}, ["AllowCleartextPasswords"]),
        ({"MySQLTopologyAllowedNetworks": []}, ["MySQLTopologyAllowedNetworks"]),
        ({"MySQLTopologyAllowedNetworks": ["0.0.0.0/0"]}, ["MySQLTopologyAllowedNetworks"]),
        ({"HAProxyAgentAllowedNetworks": ["0.0.0.0/0"]}, ["HAProxyAgentAllowedNetworks"]),
        ({"HAProxyAgentAllowedNetworks": []}, ["HAProxyAgentAllowedNetworks"]),
        ({"HAProxyAgentAllowedNetworks": [], "HAProxyAgentAddress": "127.0.0.1:3307"}, []),
        ({"ZkAddress": "zk:2181"}, ["ZkUser"]),
        ({"ProxySQLAdminAddress": "proxy"}, ["ProxySQLAdminUseTLS"]),
    ],
)
def test_each_weak_setting_is_named_and_its_line_fixes_it(change, keys):
    found = review(weak := PRODUCTION | change)
    assert [weakness.key for weakness in found] == keys
    for weakness in found:
        weak |= json.loads(f"{{{weakness.fix_line}}}")
    assert review(weak) == []


def test_check_prints_each_weakness_once_and_keeps_its_warning_in_the_json(tmp_path, capsys):
    keys = {"BackendDB": "sqlite", "SQLite3DataFile": str(tmp_path / "db")}
    (file := tmp_path / "conf.json").write_text(json.dumps(keys))
    main(["check", "--config", str(file)])
    output = capsys.readouterr().out
    assert output.count("other hosts get only the health checks") == 1
    assert '"none"' in output and '"AuthenticationMethod": "basic"' in output
    main(["check", "--config", str(file), "--json"])
    report = json.loads(capsys.readouterr().out)
    assert any(warning.startswith("AuthenticationMethod: is not set") for warning in report["Warnings"])
    assert "AuthenticationMethod" in [weakness["Key"] for weakness in report["Security"]]


def test_the_template_is_that_configuration(capfd):
    assert main(["template", "config"]) == 0
    assert json.loads(capfd.readouterr().out) | {"EnvironmentFile": ""} == PRODUCTION
