"""Makes migrations idempotent on MySQL, by ignoring errors from DDL that has already been applied.

DDL commits implicitly on MySQL. A migration that was interrupted, or ran on two servers of a cluster at once,
is therefore rerun from the start. Statements that change rows must be idempotent too.
"""

from __future__ import annotations

from typing import Any

from alembic.ddl.mysql import MySQLImpl
from sqlalchemy.exc import DBAPIError

from services.store.mysql_errors import DONE_ALREADY, error_number


class ResumingImpl(MySQLImpl):
    __dialect__ = "mysql"  # replaces Alembic's own class for this dialect

    def _exec(self, *arguments: Any, **options: Any) -> Any:
        try:
            return super()._exec(*arguments, **options)
        except DBAPIError as error:
            if error_number(error.orig) not in DONE_ALREADY:
                raise
            return None
