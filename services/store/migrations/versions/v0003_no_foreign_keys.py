"""Drops the foreign keys, because multi-primary Group Replication rejects cascading ones (error 3098)."""

from __future__ import annotations

import sqlalchemy as sa
from alembic import op

revision = "0003"
down_revision = "0002"

# The indexes of each table that has a foreign key. On SQLite, the table is rebuilt without the key.
INDEXES: dict[str, tuple[tuple[str, tuple[str, ...]], ...]] = {
    "deposed_masters": (),
    "recovery_steps": (("ix_recovery_steps_uid", ("recovery_uid",)),),
    "recovery_journal": (("ix_recovery_journal_uid", ("recovery_uid",)),),
    "blocked_recoveries": (("ix_blocked_recoveries_blocking_recovery_id", ("blocking_recovery_id",)),),
}


def upgrade() -> None:
    connection = op.get_bind()
    for table, indexes in INDEXES.items():
        if connection.dialect.name == "sqlite":
            _rebuild_table(connection, table, indexes)
        else:
            _drop_foreign_keys(connection, table)


def _drop_foreign_keys(connection: sa.Connection, table: str) -> None:
    for key in sa.inspect(connection).get_foreign_keys(table):  # empty when the migration is rerun
        op.drop_constraint(str(key["name"]), table, type_="foreignkey")


def _rebuild_table(
    connection: sa.Connection, table: str, indexes: tuple[tuple[str, tuple[str, ...]], ...]
) -> None:
    """Rebuild a SQLite table without foreign keys, keeping its columns, rows and autoincrement counter."""
    metadata = sa.MetaData()
    old = sa.Table(table, metadata, autoload_with=connection)
    numbered = "id" in old.c
    new = sa.Table(
        f"{table}_0003",
        metadata,
        *(
            sa.Column(
                column.name,
                column.type,
                primary_key=column.primary_key,
                nullable=column.nullable,
                autoincrement=column.name == "id",
            )
            for column in old.columns
        ),
        sqlite_autoincrement=numbered,
    )
    new.create(connection)
    connection.execute(sa.insert(new).from_select([c.name for c in old.columns], sa.select(old)))
    if numbered:
        numbers = sa.table("sqlite_sequence", sa.column("name"), sa.column("seq"))
        last = connection.execute(sa.select(numbers.c.seq).where(numbers.c.name == table)).scalar()
        connection.execute(sa.delete(numbers).where(numbers.c.name == new.name))
        if last is not None:
            connection.execute(sa.insert(numbers).values(name=new.name, seq=last))
    op.drop_table(table)
    op.rename_table(new.name, table)
    for name, columns in indexes:
        op.create_index(name, table, list(columns))
