"""Checks of the configuration before a node starts, beyond those that are made when it is read."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path
from urllib.parse import quote

from services.config import ConfigurationError, Settings
from services.config.rules import multi_without_user

__all__ = ["refuse_moved_member", "refuse_unsupported", "refuse_unusable_raft_files"]


def refuse_unsupported(settings: Settings) -> None:
    """Refuse settings that would be dangerous to ignore: features that orchestray does not have.

    Raises ConfigurationError with what to set instead.
    """
    checks = (
        (
            not settings.uses_sqlite and not settings.MySQLOrchestratorHost,
            (
                f'BackendDB: is "{settings.BackendDB}", but MySQLOrchestratorHost is empty; give host, '
                'database and account (MySQLOrchestrator…), or set BackendDB "sqlite" and SQLite3DataFile'
            ),
        ),
        (
            settings.UseSSL and not settings.SSLCertFile,
            "UseSSL: needs SSLCertFile, the file of the API's certificate (PEM)",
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
    without_user = multi_without_user(settings)
    if without_user:
        problems.append(without_user)
    if problems:
        raise ConfigurationError(problems)


def refuse_unusable_raft_files(settings: Settings) -> None:
    """Raises ConfigurationError for TLS files with which this member would lose its connections."""
    if not settings.RaftEnabled:
        return
    from services.leadership.raft.errors import RaftConfigurationError
    from services.leadership.raft.from_settings import raft_config
    from services.leadership.raft.own_end import verified_tls_contexts

    try:
        verified_tls_contexts(raft_config(settings))
    except RaftConfigurationError as error:
        raise ConfigurationError([str(error)]) from None


def refuse_moved_member(settings: Settings) -> None:
    """Files of a raft member that now has another name, for example after its host was renamed.

    Raft refuses each of them, to prevent two members with one member's votes, but reports one at a time. This
    check names all of them in one ConfigurationError.
    """
    if not settings.RaftEnabled:
        return
    from services.leadership.raft.from_settings import raft_config  # only raft setups need it

    raft = raft_config(settings)
    owners = {f"{raft.file} (RaftDataDir)": _owner(raft.file, "SELECT node_id FROM member")}
    if settings.uses_sqlite:
        store = Path(settings.SQLite3DataFile)
        owners[f"{store} (SQLite3DataFile)"] = _owner(store, "SELECT member FROM raft_state")
    foreign = {file: owner for file, owner in owners.items() if owner not in ("", raft.node_id)}
    if foreign:
        files = " and ".join(f"{file} of {owner}" for file, owner in foreign.items())
        problem = (
            f"RaftAdvertise: this node is the raft member {raft.node_id}, but has another's files: {files}. "
            "Use the former name in RaftAdvertise and RaftNodes; or, if a majority of the others works, move "
            "these files away: the node then gets its state from them"
        )
        raise ConfigurationError([problem])


def _owner(file: Path, query: str) -> str:
    """The member that a file belongs to. Empty if the file names none, or does not exist, or cannot be read:
    raft and the store report that themselves."""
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
