"""How a rolling restart puts a server's address into the operator's command."""

from types import SimpleNamespace

import pytest

from api.cli.client.options import ClientError
from api.cli.rolling_restart.command import RestartCommand


def server(host, port=3306, shares_host=False):
    return SimpleNamespace(host=host, port=port, shares_host=shares_host, action="restart", name=host)


@pytest.mark.parametrize("host", ["db;reboot", "$(reboot)", "a b", "db'", "-oProxyCommand=x", "db\n", "`x`"])
def test_a_host_name_that_a_shell_or_ssh_would_interpret_is_refused(host):
    with pytest.raises(ClientError, match="not safe"):
        RestartCommand("ssh {host} restart").check([server("db1"), server(host)])


@pytest.mark.parametrize("host", ["db-1.example.com", "10.0.0.1", "fd00::1", "db_1"])
def test_only_the_two_placeholders_are_replaced(host, tmp_path):
    command = RestartCommand(f"port=9; echo {{host}} '{{port}}' ${{port}} {{other}} >{tmp_path}/out")
    command.check([server(host)])
    command.run(server(host), 10, lambda: None)
    assert (tmp_path / "out").read_text() == f"{host} 3306 9 {{other}}\n"


def test_the_command_must_tell_the_servers_apart():
    with pytest.raises(ClientError, match=r"needs \{host\}"):
        RestartCommand("restart {port}").check([server("db1"), server("db2")])
    with pytest.raises(ClientError, match=r"needs \{port\}"):
        RestartCommand("ssh {host} restart").check([server("db1", shares_host=True), server("db2")])
    RestartCommand("restart {port}").check([server("db", 1, True), server("db", 2, True)])
