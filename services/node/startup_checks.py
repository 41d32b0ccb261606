"""Runs startup checks on the configuration, in addition to the validation done when it is loaded."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path
from urllib.parse import quote

from services.config import ConfigurationError, Settings
from services.config.raft_rules import check_guessable_secret
from services.config.rules import check_multi_auth_user


def refuse_unsupported(settings: Settings) -> None:
    """Reject settings for unsupported features, which would be dangerous to ignore.

    Raises ConfigurationError, which suggests the settings to use instead.
    """
    checks = (
        (
            not settings.uses_sqlite and not settings.MySQLOrchestratorHost,
            (
                f'BackendDB: is "{settings.BackendDB}", but MySQLOrchestratorHost is empty; set the host, '
                'database and account (MySQLOrchestrator…), or set BackendDB "sqlite" and SQLite3DataFile. '
                "If your file does that, name it with --config"
            ),
        ),
        (
            settings.UseSSL and not settings.SSLCertFile,
            "UseSSL: needs SSLCertFile, the path of the API's certificate (PEM)",
        ),
        (
            settings.UseMutualTLS and not (settings.UseSSL and settings.SSLCAFile),
            "UseMutualTLS: needs UseSSL, and SSLCAFile with the CA of the callers' certificates",
        ),
        (
            settings.AuthenticationMethod == "oauth",
            'AuthenticationMethod: "oauth" is not supported; use "proxy", behind a proxy that logs users in',
        ),
        (
            bool(settings.ListenSocket) and settings.UseSSL,
            "ListenSocket: a unix socket is served without TLS; remove UseSSL, or use ListenAddress",
        ),
    )
    problems = [text for applies, text in checks if applies]
    problems += filter(None, (check_multi_auth_user(settings), check_guessable_secret(settings)))
    if problems:
        raise ConfigurationError(problems)


def refuse_changed_driver() -> None:
    """Raise ConfigurationError if connections would fail or misbehave with the installed PyMySQL."""
    from services.mysql.protocol.session_state import changed_driver_interfaces

    if changed := changed_driver_interfaces():
        problem = (
            f"the installed PyMySQL lacks private interfaces that orchestray needs ({', '.join(changed)}): "
            "install the version that `orchestray template constraints` lists"
        )
        raise ConfigurationError([problem])


def refuse_unusable_raft_credentials(settings: Settings) -> None:
    """Raise ConfigurationError if the secret or TLS files would make this member lose its connections."""
    if not settings.RaftEnabled:
        return
    if problem := check_guessable_secret(settings):
        raise ConfigurationError([problem])
    from services.leadership.raft.credentials import verify_own_certificate
    from services.leadership.raft.errors import RaftConfigurationError
    from services.leadership.raft.from_settings import raft_config

    try:
        verify_own_certificate(raft_config(settings))
    except RaftConfigurationError as error:
        raise ConfigurationError([str(error)]) from None


def refuse_moved_member(settings: Settings) -> None:
    """Reject raft files that belong to a member with another name, for example after a host was renamed.

    Raft also rejects them, so that two members cannot share one member's votes, but reports one file at a
    time. This check lists all of them in one ConfigurationError.
    """
    if not settings.RaftEnabled:
        return
    from services.leadership.raft.from_settings import raft_config  # only raft setups need it

    raft = raft_config(settings)
    owners = {f"{raft.file} (RaftDataDir)": _read_file_owner(raft.file, "SELECT node_id FROM member")}
    if settings.uses_sqlite:
        store = Path(settings.SQLite3DataFile)
        owners[f"{store} (SQLite3DataFile)"] = _read_file_owner(store, "SELECT member FROM raft_state")
    foreign = {file: owner for file, owner in owners.items() if owner not in ("", raft.node_id)}
    if foreign:
        files = " and ".join(f"{file} of {owner}" for file, owner in foreign.items())
        problem = (
            f"RaftAdvertise: this node is the raft member {raft.node_id}, but has another member's files: "
            f"{files}. Use the former name in RaftAdvertise and RaftNodes; or, if a majority of the other "
            "members is healthy, move these files away so that the node gets its state from those members"
        )
        raise ConfigurationError([problem])


def _read_file_owner(file: Path, query: str) -> str:
    """Return the member that a file belongs to, or "" if the file is missing, unreadable or names no member.
    Raft and the store report such problems themselves."""
    if not file.is_file():
        return ""
    try:
        with closing(
            sqlite3.connect(f"file:{quote(str(file))}?mode=ro", uri=True, timeout=0.5)
        ) as connection:
            row = connection.execute(query).fetchone()
    except sqlite3.Error:
        return ""
    return str(row[0]) if row else ""
