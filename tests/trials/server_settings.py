"""Gives the servers of a trial the settings that its scenario has drawn."""

from __future__ import annotations

import json
import re
import secrets
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from pymysql.connections import Connection
from pymysql.cursors import DictCursor

from services.sandbox.binaries import Mysqld, cache_directory
from services.sandbox.server import QUERY_SECONDS, MySQLServer
from tests.support.hosts.certificates import Authority
from tests.trials.scenario import Scenario

_SESSION_DEFAULTS = {
    "autocommit": "0",
    "sql-mode": "ANSI,NO_BACKSLASH_ESCAPES,TRADITIONAL",
    "character-set-server": "latin1",
    "default-time-zone": "+08:00",
    "wait-timeout": "10",
    "interactive-timeout": "10",
    "lock-wait-timeout": "5",
    "transaction-isolation": "READ-COMMITTED",
    "init-connect": "SET NAMES latin1; SET autocommit = 0",
}
_BINLOG_VARIABLES = {
    ("mysql", "compressed"): "binlog_transaction_compression",
    ("mysql", "encrypted"): "binlog_encryption",
    ("mariadb", "compressed"): "log_bin_compress",
    ("mariadb", "encrypted"): "encrypt_binlog",
}
_KEYRING = "component_keyring_file"
_KEY_PLUGIN = "file_key_management.so"


def option_of(variable: str) -> str:
    return "default-time-zone" if variable == "time_zone" else variable.replace("_", "-")


def ordinary_session(scenario: Scenario) -> str | None:
    """Return the statement that exempts the judge's own sessions from unusual limits, if there are any."""
    if not scenario.surroundings.session_defaults:
        return None
    limit = "max_statement_time" if scenario.flavour == "mariadb" else "max_execution_time"
    timeouts = f"wait_timeout = 3600, lock_wait_timeout = 3600, {limit} = 0"
    return f"SET autocommit = 1, sql_safe_updates = 0, {timeouts}"


class TrialServer(MySQLServer):
    """A server with the surroundings of a scenario. Call ``configure`` before its first start."""

    def configure(self, scenario: Scenario) -> None:
        self._scenario = scenario
        surroundings, is_mariadb = scenario.surroundings, scenario.flavour == "mariadb"
        if scenario.tls:
            files = Authority(self.folder / "tls").files(self.host)
            self.options |= {"ssl-cert": str(files.certificate), "ssl-key": str(files.key)}
        if surroundings.session_defaults:
            script = self.folder / "init.sql"  # MySQL has no option for this variable
            script.write_text("SET GLOBAL sql_safe_updates = 1;\n")
            limit = {"max-statement-time": "1"} if is_mariadb else {"max-execution-time": "1000"}
            self.options |= {**_SESSION_DEFAULTS, **limit, "init-file": str(script)}
        if variable := _BINLOG_VARIABLES.get((scenario.flavour, surroundings.binlogs)):
            self.options[f"loose-{option_of(variable)}"] = "ON"  # older versions lack it
        if surroundings.binlogs == "compressed" and is_mariadb:
            self.options["log-bin-compress-min-len"] = "10"
        if surroundings.binlogs == "encrypted":
            self._add_key_file() if is_mariadb else self._add_keyring()
        if (odd := surroundings.odd) and odd.name == self.name and not odd.late:
            self.options[option_of(odd.variable)] = odd.value

    def check_binlogs(self) -> None:
        """Fail if the server has the drawn binary log setting, but it is off."""
        variable = _BINLOG_VARIABLES.get((self._scenario.flavour, self._scenario.surroundings.binlogs))
        for row in self.query("SHOW GLOBAL VARIABLES LIKE %s", (variable,)) if variable else ():
            assert row["Value"] == "ON", f"{variable} is off on {self.name}"

    def _add_key_file(self) -> None:
        keys = self.folder.parent / "keys"  # shared, as a rebuild copies one server to another
        if not keys.exists():
            keys.write_text(f"1;{secrets.token_hex(32)}\n")
        self.options |= {"plugin-load-add": _KEY_PLUGIN, "file-key-management-filename": str(keys)}
        if not (Path(self._mysqld.settings["basedir"]) / "lib/mysql/plugin" / _KEY_PLUGIN).exists():
            unpacked = cache_directory() / "mariadb-plugins"
            assert (unpacked / _KEY_PLUGIN).exists(), f"no {_KEY_PLUGIN}: run scripts/install-test-packages"
            self.options["plugin-dir"] = str(unpacked)

    def _add_keyring(self) -> None:
        keys = str(self.folder / "keys")
        if (_plugins_of(self._mysqld) / "keyring_file.so").exists():
            self.options |= {"early-plugin-load": "keyring_file.so", "keyring-file-data": keys}
            return
        (self.data_directory / "mysqld.my").write_text(json.dumps({"components": f"file://{_KEYRING}"}))
        (self.data_directory / f"{_KEYRING}.cnf").write_text(json.dumps({"path": keys, "read_only": False}))

    @contextmanager
    def root(self, timeout_seconds: float = QUERY_SECONDS) -> Iterator[Connection[DictCursor]]:
        with super().root(timeout_seconds) as connection:
            if statement := ordinary_session(self._scenario):
                connection.query(statement)
            yield connection

    def _render_configuration(self) -> str:
        text = super()._render_configuration()
        return text if self._scenario.surroundings.report_host else re.sub(r"(?m)^report-.*\n", "", text)


def _plugins_of(mysqld: Mysqld) -> Path:
    prefix = mysqld.path.resolve().parents[1]
    places = (mysqld.settings.get("plugin-dir", ""), prefix / "lib/plugin", prefix / "lib/mysql/plugin")
    return next(Path(place) for place in places if place and Path(place).is_dir())


def needs_keyring(scenario: Scenario) -> bool:
    return scenario.flavour == "mysql" and scenario.surroundings.binlogs == "encrypted"


def with_local_keyrings(mysqld: Mysqld, folder: Path) -> Mysqld:
    """Return a copy of MySQL whose servers each load the keyring that their data directory names.

    MySQL allows that only in files beside its binary and its plugins, and those are shared with other tests.
    """
    binary, plugins = mysqld.path.resolve(), folder / "plugin"
    copy = folder / "bin" / binary.name
    copy.parent.mkdir()
    shutil.copy(binary, copy)
    (folder / "lib").symlink_to(binary.parents[1] / "lib")  # where conda's binary looks for its libraries
    (copy.parent / "root").symlink_to(binary.parent / "root")  # and the script of install-mysql
    copy.with_name("mysqld.my").write_text(json.dumps({"read_local_manifest": True}))
    plugins.mkdir()
    for plugin in _plugins_of(mysqld).glob("*.so"):
        (plugins / plugin.name).symlink_to(plugin)
    (plugins / f"{_KEYRING}.cnf").write_text(json.dumps({"read_local_config": True}))
    return replace(mysqld, path=copy, settings={**mysqld.settings, "plugin-dir": str(plugins)})
