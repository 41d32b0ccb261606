"""The privileges that plan steps and optional features require, independent of the server's flavour."""

from enum import Enum, StrEnum


class Feature(StrEnum):
    """An optional feature that needs more privileges than a failover does."""

    REJOIN = "rejoin"
    REBUILD = "rebuild"
    CLONE = "clone"
    EVENTS = "events"
    REWIND = "rewind"


class Ability(Enum):
    """A required privilege. Each value holds its names on MySQL, on MariaDB, and on old versions of both."""

    REPLICATION = "REPLICATION_SLAVE_ADMIN", "REPLICATION SLAVE ADMIN", "SUPER"
    READ_ONLY = "SYSTEM_VARIABLES_ADMIN", "READ_ONLY ADMIN", "SUPER"
    SOURCE_VARIABLES = "SYSTEM_VARIABLES_ADMIN", "REPLICATION MASTER ADMIN", "SUPER"
    REPLICA_VARIABLES = "SYSTEM_VARIABLES_ADMIN", "REPLICATION SLAVE ADMIN", "SUPER"
    KILL = "CONNECTION_ADMIN", "CONNECTION ADMIN", "SUPER"
    PURGE = "BINLOG_ADMIN", "BINLOG ADMIN", "SUPER"
    SCHEDULER = "SYSTEM_VARIABLES_ADMIN", "SUPER", "SUPER"
    EVENTS = "EVENT", "EVENT", "EVENT"
    CLONE = "CLONE_ADMIN", "SUPER", "SUPER"
    DONATE = "BACKUP_ADMIN", "SUPER", "SUPER"
    GROUP = "GROUP_REPLICATION_ADMIN", "SUPER", "SUPER"
    RELOAD = "RELOAD", "RELOAD", "RELOAD"
    PROCESS = "PROCESS", "PROCESS", "PROCESS"
