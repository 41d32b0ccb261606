"""Compares a donor with the server to rebuild, to find data that a copy would lose and startup problems."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import PurePosixPath

from services.model.keys import InstanceKey
from services.model.plurals import name_list

SHOW_TABLES_GRANT = "GRANT SHOW VIEW ON *.*"
"""The weakest privilege that makes all tables visible in information_schema. It gives no access to rows."""
_MIN_PACKET_BYTES = 2 * 2**20


@dataclass(frozen=True, slots=True, kw_only=True)
class Catalog:
    """The tables, plugins and settings of a server, as visible to orchestray's account."""

    key: InstanceKey
    innodb_tables: frozenset[str] = frozenset()
    other_tables: frozenset[str] = frozenset()
    """Tables that use a storage engine other than InnoDB."""
    knows_other_tables: bool = False
    """Whether ``other_tables`` is known to include every replicated non-InnoDB table."""
    is_empty: bool = False
    """Whether the server certainly has no user schema."""
    row_counts: Mapping[str, int] = field(default_factory=dict)
    """The exact size of each visible MyISAM or ARCHIVE table. It is read only where CLONE exists."""
    engines_and_keyrings: frozenset[str] = frozenset()
    """Active plugins that the server needs to read its data files."""
    lower_case_table_names: int = 0

    # The remaining fields are read only for CLONE.
    max_allowed_packet: int = _MIN_PACKET_BYTES
    is_encrypted: bool = False
    has_keyring: bool = False
    has_tls: bool = False
    host: str = ""
    external_files: tuple[str, ...] = ()
    """Tablespace files outside the data directory."""
    directories: tuple[str, ...] = ()
    """Directories in which InnoDB looks for tablespace files."""
    undo_files: tuple[str, ...] = ()
    has_enabled_events: bool = False
    may_alter_events: bool = False


def local_tables(target: Catalog, donor: Catalog) -> tuple[str, ...]:
    """Return the tables that only the target has."""
    return tuple(sorted(_user_tables(target) - _user_tables(donor)))


def emptied_tables(target: Catalog, donor: Catalog) -> tuple[str, ...]:
    """Return the tables that have rows on the target and none on the donor, as after an earlier CLONE."""
    filled = (name for name, count in target.row_counts.items() if count)
    return tuple(sorted(name for name in filled if donor.row_counts.get(name) == 0))


def _user_tables(server: Catalog) -> set[str]:
    tables = server.innodb_tables | server.other_tables
    return {name for name in tables if not name.startswith(("mysql.", "sys."))}


def uncloned_tables(server: Catalog) -> tuple[str, ...] | None:
    """Return the tables that CLONE would copy without their rows, or None if that is unknown."""
    return tuple(sorted(server.other_tables)) if server.other_tables or server.knows_other_tables else None


def empty_donor_problems(
    target: Catalog, donor: Catalog, *, is_member: bool, is_saved: bool
) -> Iterator[str]:
    """Yield a problem if a donor that shares no transaction with the target looks freshly installed.

    ``is_saved`` means that the target's binary logs had all its transactions, and a file has them now.
    """
    if local_tables(target, donor) and (is_member or not local_tables(donor, target)):
        yield (
            f"the donor {donor.key} seems to be a new, empty server, so {target.key} may have the only copy "
            f"of {name_list(local_tables(target, donor))}"
        )
    elif is_member and not is_saved and _user_tables(target):
        yield (
            f"the donor {donor.key} has no transaction in common with {target.key}, which may therefore have "
            "the only copy of the cluster's data"
        )


def incomplete_donor_problems(target: Catalog, donor: Catalog, master: Catalog) -> Iterator[str]:
    """Yield a problem if a replica lacks tables that both the target and the master have."""
    if lacking := sorted(_user_tables(master).intersection(local_tables(target, donor))):
        yield (
            f"the donor {donor.key} lacks tables that the master has ({name_list(lacking)}): choose another "
            f"donor, such as -d {master.key}"
        )


def physical_copy_problems(target: Catalog, donor: Catalog) -> Iterator[str]:
    """Yield the reasons why the target could not start from a physical copy of the donor."""
    if lacking := donor.engines_and_keyrings - target.engines_and_keyrings:
        yield f"{target.key} lacks plugins that the donor's data may need: load {name_list(sorted(lacking))}"
    if target.lower_case_table_names != donor.lower_case_table_names:
        yield f"{target.key} needs lower_case_table_names = {donor.lower_case_table_names} to match the donor"


def clone_problems(
    target: Catalog, donor: Catalog, uncloned: tuple[str, ...] | None, *, is_donor_master: bool
) -> Iterator[str]:
    """Yield the limitations of CLONE that apply. ``uncloned`` is the result of `uncloned_tables`."""
    yield from physical_copy_problems(target, donor)
    if uncloned is None:
        yield (
            f"CLONE copies only InnoDB tables, and the engines on {donor.key} are unknown: "
            f"{SHOW_TABLES_GRANT} to orchestray's account"
        )
    elif uncloned:
        yield (
            f"CLONE would leave non-InnoDB tables empty ({name_list(uncloned)}): convert them, or set "
            "RebuildProcesses"
        )
    if donor.is_encrypted and not target.has_keyring:
        yield f"{donor.key} has encrypted data, and {target.key} has no writable keyring: configure one"
    if donor.is_encrypted and not donor.has_tls:
        yield f"CLONE copies encrypted data only over TLS: enable it on {donor.key}"
    if ":" in donor.key.hostname:
        yield f"CLONE cannot connect to an IPv6 address: give {donor.key} a host name"
    for server in (target, donor):
        if server.max_allowed_packet < _MIN_PACKET_BYTES:
            yield f"CLONE needs max_allowed_packet of at least 2 MiB on {server.key}"
    if len({PurePosixPath(file).name for file in donor.undo_files}) < len(donor.undo_files):
        yield f"CLONE needs unique names for the undo tablespace files of {donor.key}"
    yield from _external_file_problems(target, donor)
    if is_donor_master and donor.has_enabled_events and not target.may_alter_events:
        yield (
            f"the scheduled events of {donor.key} would stay enabled on the copy: GRANT EVENT, "
            "SET_ANY_DEFINER (before MySQL 8.2: SET_USER_ID) ON *.* to orchestray's account"
        )


def _external_file_problems(target: Catalog, donor: Catalog) -> Iterator[str]:
    """Yield problems with tablespaces outside the data directory, which CLONE writes to the same path."""
    if donor.external_files and donor.host == target.host:
        yield f"{donor.key} is on the same host, so CLONE cannot copy {name_list(donor.external_files)}"
    elif unknown := [
        file
        for file in donor.external_files
        if not any(PurePosixPath(file).is_relative_to(directory) for directory in target.directories)
    ]:
        yield f"innodb_directories on {target.key} must include the directory of {name_list(unknown)}"
