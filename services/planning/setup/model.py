"""The facts that a setup plan is made from, and its steps."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, StrEnum, auto

from services.model.instance import Instance
from services.model.keys import InstanceKey
from services.model.memory_tables import MemoryTables
from services.model.semi_sync_names import NEW_NAMES, OLD_NAMES, SemiSyncNames
from services.model.versions import Version
from services.planning.setup.statements import Sql, Statement

_GTID_VARIABLES = ("gtid_mode", "enforce_gtid_consistency")
"""A server that restarted with their old values, before its option file had changed, could not replicate."""
_RESET = "remove persisted values, which override the option file"
LOOSE = "loose_"
_NOT_ALWAYS_KNOWN = ("rpl_semi_sync_", "master_info_repository", "relay_log_info_repository")


def option_lines(values: Mapping[str, str]) -> list[str]:
    """A server aborts at an option that it lacks, as after an upgrade, or when it starts without plugins."""
    return [f"{LOOSE * name.startswith(_NOT_ALWAYS_KNOWN)}{name} = {value}" for name, value in values.items()]


class SetupError(Exception):
    """The message names the cause and the fix."""


class Action(StrEnum):
    SQL = "sql"
    OPTIONS = "options"  # lines for the option file
    REMOVE_OPTIONS = "remove-options"  # names of options to delete from the option file
    CONFIGURATION = "configuration"  # keys for orchestray's configuration file
    RESTART = "restart"
    AWAIT_VALUE = "await-value"  # repeat a query until it returns the expected value
    AWAIT_REPLICATION = "await-replication"
    MANUAL = "manual"


class Need(Enum):
    """What ``orchestray setup`` must know or do for a step, beyond its action."""

    NOTHING = auto()
    NO_REPLICA_WRITES = auto()
    GTID_WORKLOAD = auto()
    ALL_REPLICAS = auto()  # the step would stop a replica that the survey has missed
    ACCOUNT_PASSWORD = auto()
    REPLICATION_PASSWORD = auto()
    REPLICATION_HOSTS = auto()  # a manual step, unless an administrator can copy the account
    OPTION_FILE = auto()  # the step is right only once the server's option file has been changed
    APPLIED_RELAY_LOG = auto()
    RELOAD = auto()  # a running node must have the keys before the next step
    RESTARTS = auto()  # it keeps commits flowing through the restarts, so the same person must run it
    REBUILD_ACCESS = auto()  # a manual step, unless the hosts' scripts do it
    PERSON_LATER = auto()  # a manual step on which no other step depends


@dataclass(frozen=True, slots=True)
class SetupStep:
    """One action, carried out on each of ``servers`` in turn."""

    action: Action
    text: str
    servers: tuple[InstanceKey, ...] = ()
    body: tuple[Statement | str, ...] = ()
    """The statements of an SQL step, or else lines of text."""
    expected: str = ""
    cost: str = ""
    is_optional: bool = False
    """Whether it is a precaution, which fixes no problem."""
    need: Need = Need.NOTHING

    @property
    def statements(self) -> list[Statement]:
        return [part for part in self.body if isinstance(part, Statement)]

    @property
    def lines(self) -> tuple[str, ...]:
        return tuple(map(str, self.body))


@dataclass(frozen=True, slots=True, kw_only=True)
class SetupGoal:
    """The parts of orchestray's configuration that decide what the servers need."""

    is_managed: bool = False
    """Whether a ``DurabilityPolicy`` sets semi-sync."""
    may_continue: bool = False
    """Whether ``OnLastReplicaLost`` is ``continue``."""
    reopens_master: bool = False
    """The value of ``RecoverNonWriteableMaster``."""
    rejoin_policy: str = "none"
    has_rebuild_processes: bool = False
    credentials_query: str = ""
    """It is empty if ``ReplicationUser`` overrides it."""
    given_keys: frozenset[str] = frozenset()
    """The keys that the operator has set. A plan never changes them."""
    is_manual: bool = False
    """Whether the operator asked for semi-sync by hand. A configured policy takes precedence."""


@dataclass(frozen=True, slots=True)
class ServerSetup:
    """A server's last poll, its global variables, and the GRANT statements that the account needs."""

    instance: Instance
    variables: Mapping[str, str]
    persisted: Mapping[str, str] = field(default_factory=dict)
    grants: tuple[str, ...] = ()
    unchanged: frozenset[str] = frozenset()
    """The variables that are known not to have been set since the server started."""
    has_replica_role: bool = False
    """Whether MariaDB was started with ``init_rpl_role = SLAVE``."""
    account: str = ""
    """The quoted name of orchestray's account."""
    has_credentials_row: bool = False
    """Whether that account can read a row with `CREDENTIALS_QUERY`, and that query is in use."""
    account_hosts: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The hosts of each user's accounts. It is empty if the accounts may not be listed."""
    tls_failure: str = ""
    connect_retry: int | None = None
    """The seconds between a replica's attempts to reconnect."""
    retry_count: int | None = None
    """The number of those attempts, if the server shows it."""
    memory_tables: MemoryTables = field(default_factory=MemoryTables)
    """It is read only for a rolling restart."""

    def boot_value(self, name: str) -> str | None:
        """Return the value after a restart with the same option file, or None if it is unknown."""
        return self.persisted.get(name, self.variables.get(name) if name in self.unchanged else None)

    @property
    def boots_writable(self) -> bool:
        """Whether the server is known to start writable. Setting either variable can change the other."""
        names = {"read_only", self.read_only_variable}
        if self.persisted.get("read_only") == "OFF":
            return True
        is_as_started = names <= self.unchanged and not self.instance.read_only
        return is_as_started and "ON" not in map(self.persisted.get, names)

    def is_mysql_since(self, *version: int) -> bool:
        return not self.instance.is_mariadb and Version.parse(self.instance.version).numbers >= version

    @property
    def replica_word(self) -> str:
        return "REPLICA" if self.is_mysql_since(8, 0, 22) else "SLAVE"

    @property
    def read_only_variable(self) -> str:
        return "super_read_only" if "super_read_only" in self.variables else "read_only"

    @property
    def source_names(self) -> SemiSyncNames:
        loaded = (names for names in (NEW_NAMES, OLD_NAMES) if names.source_enabled in self.variables)
        return next(loaded, self._names_to_install)

    @property
    def replica_names(self) -> SemiSyncNames:
        loaded = (names for names in (NEW_NAMES, OLD_NAMES) if names.replica_enabled in self.variables)
        return next(loaded, self._names_to_install)

    @property
    def semi_sync_switches(self) -> list[str]:
        """The ``rpl_semi_sync_…_enabled`` variables of the loaded plugins."""
        names = (self.source_names.source_enabled, self.replica_names.replica_enabled)
        return [name for name in names if name in self.variables]

    @property
    def _names_to_install(self) -> SemiSyncNames:
        has_old = OLD_NAMES.source_enabled in self.variables or OLD_NAMES.replica_enabled in self.variables
        return NEW_NAMES if self.is_mysql_since(8, 0, 26) and not has_old else OLD_NAMES

    def set_sql(self, name: str, value: str) -> Statement:
        """Return a SET statement. A persisted value would override the option file, so it is replaced."""
        literal = value if value.isdigit() or value in ("ON", "OFF") else f"'{value}'"
        is_lasting = name in self.persisted or (name in _GTID_VARIABLES and self.is_mysql_since(8))
        return Sql.SET("PERSIST" if is_lasting else "GLOBAL", name, literal)

    def reset_persisted(self, options: Mapping[str, str]) -> list[Statement]:
        """Return statements that remove the persisted values which would override these option-file lines."""
        if self.read_only_variable in options:
            options = {**options, "read_only": "ON"}
        role = self.source_names.source_enabled  # it changes with the master, so it belongs in the file alone
        return [
            Sql.RESET_PERSISTED(name)
            for name, value in options.items()
            if name in self.persisted and (name == role or self.persisted[name] != value)
        ]

    def confirm_sql(self, name: str) -> Statement:
        """Return a statement that keeps the value, after which it no longer counts as the boot value."""
        return Sql.SET("GLOBAL", name, f"@@global.{name}")

    def changes(self, wanted: Mapping[str, str]) -> list[Statement]:
        return [self.set_sql(*pair) for pair in wanted.items() if self.variables.get(pair[0]) != pair[1]]

    def unlocked(self, statements: Sequence[Statement]) -> list[Statement]:
        """Lift super_read_only for statements that write to system tables. read_only stays on."""
        if not statements or not self.instance.super_read_only:
            return list(statements)
        return [Sql.UNLOCK(), *statements, Sql.LOCK()]

    def while_stopped(self, statements: Sequence[Statement]) -> list[Statement]:
        if not statements or not (self.instance.is_replica or self.instance.external_channels):
            return list(statements)
        return [Sql.STOP(self.replica_word), *statements, Sql.START(self.replica_word)]

    def change_source(self, **options: object) -> Statement:
        source, prefix = (
            ("REPLICATION SOURCE", "SOURCE") if self.is_mysql_since(8, 0, 23) else ("MASTER",) * 2
        )
        return Sql.CHANGE_SOURCE(source, ", ".join(f"{prefix}_{name} = {options[name]}" for name in options))

    def sql(
        self, text: str, statements: Sequence[Statement], cost: str = "", need: Need = Need.NOTHING
    ) -> list[SetupStep]:
        """Return a step that runs the statements, or no step if there are none."""
        step = SetupStep(Action.SQL, text, (self.instance.key,), tuple(statements), cost=cost, need=need)
        return [step] if statements else []

    def options(self, text: str, values: Mapping[str, str], cost: str = "") -> list[SetupStep]:
        """Return the steps that make the server start with these values."""
        lines = option_lines(values)
        return [
            SetupStep(Action.OPTIONS, text, (self.instance.key,), ("[mysqld]", *lines), cost=cost),
            *self.sql(_RESET, self.reset_persisted(values), need=Need.OPTION_FILE),
        ]

    def without_options(self, names: Sequence[str]) -> list[SetupStep]:
        """Return the steps that make the server start with the defaults of these options."""
        text = "delete any line that sets these options from the option file, without a restart"
        resets = [Sql.RESET_PERSISTED(name) for name in names if name in self.persisted]
        step = SetupStep(Action.REMOVE_OPTIONS, text, (self.instance.key,), tuple(names))
        return [step, *self.sql(_RESET, resets, need=Need.OPTION_FILE)] if names else []

    def await_status(self, name: str, expected: str) -> SetupStep:
        query = f"SHOW GLOBAL STATUS LIKE '{name.capitalize()}'"
        text = f"repeat this until it shows {expected}"
        return SetupStep(Action.AWAIT_VALUE, text, (self.instance.key,), (query,), expected)

    def await_replication(self) -> SetupStep:
        text = "wait until both threads run, and everything that the master has written so far is applied"
        query = f"SHOW {self.replica_word} STATUS"
        return SetupStep(Action.AWAIT_REPLICATION, text, (self.instance.key,), (query,))


def merge_steps(steps: Sequence[SetupStep]) -> list[SetupStep]:
    """Join consecutive steps that differ only in their server."""
    merged: list[SetupStep] = []
    for step in steps:
        is_same = merged and (merged[-1].text, merged[-1].lines) == (step.text, step.lines)
        is_same = is_same and merged[-1].is_optional == step.is_optional
        earlier = merged.pop().servers if is_same else ()
        merged.append(replace(step, servers=(*earlier, *step.servers)))
    return merged
