"""The Alembic environment for migrations. The caller supplies the connection and commits the transaction."""

from __future__ import annotations

from alembic import context

from services.store.migrations.resuming import ResumingImpl
from services.store.schema import METADATA, VERSION_TABLE

assert ResumingImpl.__dialect__ == "mysql"  # importing the class registers it with Alembic

context.configure(
    connection=context.config.attributes["connection"], target_metadata=METADATA, version_table=VERSION_TABLE
)
context.run_migrations()
