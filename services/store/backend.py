"""Describes the store's backend. Only this module chooses between SQLite and MySQL."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from services.config import Secret, Settings
from services.mysql.connection import TlsFiles


@dataclass(frozen=True, slots=True)
class SQLiteBackend:
    path: Path

    @property
    def endpoint(self) -> str:
        return str(self.path)


@dataclass(frozen=True, slots=True, kw_only=True)
class MySQLBackend:
    """Connection settings for a MySQL or MariaDB backend. The ``connections`` limit applies per process."""

    host: str
    port: int
    database: str
    user: str
    password: Secret
    tls: TlsFiles | None = None
    prefers_tls: bool = False
    """Without ``tls``, use the unverified TLS that the server offers, unless its handshake fails."""
    allows_cleartext: bool = False
    connect_timeout_seconds: float = 2.0
    read_timeout_seconds: float = 30.0
    connections: int = 128
    lifetime_seconds: float = 0.0  # 0 means unlimited
    rejects_read_only: bool = False
    """Whether to reconnect if the server is read-only, since a proxy may then route to another server."""
    deploys_schema: bool = True
    engine: str = "InnoDB"
    isolation: str = "REPEATABLE READ"

    @property
    def name(self) -> str:
        return f"{self.endpoint}/{self.database}"

    @property
    def endpoint(self) -> str:
        return f"{self.host}:{self.port}"


Backend = SQLiteBackend | MySQLBackend


def backend_of(settings: Settings) -> Backend:
    if settings.uses_sqlite:
        return SQLiteBackend(Path(settings.SQLite3DataFile))
    files = TlsFiles(
        ca=settings.MySQLOrchestratorSSLCAFile,
        certificate=settings.MySQLOrchestratorSSLCertFile,
        private_key=settings.MySQLOrchestratorSSLPrivateKeyFile,
        verify=not settings.MySQLOrchestratorSSLSkipVerify,
        verifies_name=settings.MySQLOrchestratorSSLVerifyHostname,
    )
    return MySQLBackend(
        host=settings.MySQLOrchestratorHost,
        port=settings.MySQLOrchestratorPort,
        database=settings.MySQLOrchestratorDatabase,
        user=settings.MySQLOrchestratorUser,
        password=settings.MySQLOrchestratorPassword,
        tls=files if settings.MySQLOrchestratorUseMutualTLS else None,
        prefers_tls=settings.MySQLTopologyPreferTLS,
        allows_cleartext=settings.AllowCleartextPasswords,
        connect_timeout_seconds=settings.MySQLConnectTimeoutSeconds,
        read_timeout_seconds=settings.MySQLOrchestratorReadTimeoutSeconds,
        connections=settings.MySQLOrchestratorMaxPoolConnections,
        lifetime_seconds=settings.MySQLConnectionLifetimeSeconds,
        rejects_read_only=settings.MySQLOrchestratorRejectReadOnly,
        deploys_schema=not settings.SkipOrchestratorDatabaseUpdate,
        engine=settings.MySQLOrchestratorTableEngine,
        isolation="READ COMMITTED" if settings.MySQLOrchestratorTableEngine == "NDB" else "REPEATABLE READ",
    )
