"""A change data capture client on python-mysql-replication, which follows ``app.written`` by GTID."""

import logging
import sys
import time
from contextlib import contextmanager, suppress

from services.sandbox.processes import spawn
from tests.support.paths import ROOT

CREATE_ACCOUNT = (
    "CREATE USER cdc IDENTIFIED BY 'cdc'",
    "GRANT REPLICATION SLAVE, REPLICATION CLIENT, SELECT ON *.* TO cdc",
)


class ChangeReader:
    def __init__(self, log):
        self._log = log

    def _lines(self, kind):
        lines = self._log.read_text().split("\n")[:-1]
        return [line.removeprefix(kind) for line in lines if line.startswith(kind)]

    @property
    def rows(self):
        return set(map(int, self._lines("row ")))

    @property
    def errors(self):
        return self._lines("error ")


def position_of(server):
    name = "gtid_binlog_pos" if server.flavour.name == "mariadb" else "gtid_executed"
    return server.variable(name).replace("\n", "")


@contextmanager
def change_reader(folder, port, position, server_id=7001):
    """Run a reader in a process of its own, because the library's reads cannot be interrupted."""
    log = folder / f"changes-{server_id}.log"
    command = [sys.executable, "-u", "-m", __name__, str(port), position, str(server_id)]
    process = spawn(command, log=log, directory=ROOT, die_with_parent=True)
    try:
        yield ChangeReader(log)
    finally:
        process.kill()
        process.wait(10)


def _follow(port, position, server_id):
    """Print the rows of each transaction once it has ended, and resume after it."""
    from pymysqlreplication import BinLogStreamReader
    from pymysqlreplication.event import GtidEvent, MariadbGtidEvent, XidEvent
    from pymysqlreplication.gtid import Gtid, GtidSet
    from pymysqlreplication.row_event import WriteRowsEvent

    logging.disable()
    is_mariadb, gtid, rows = ":" not in position, "", []
    while True:
        stream = BinLogStreamReader(
            {"host": "127.0.0.1", "port": int(port), "user": "cdc", "password": "cdc"},
            server_id=int(server_id),
            auto_position=position,
            is_mariadb=is_mariadb,
            blocking=True,
            only_events=[GtidEvent, MariadbGtidEvent, WriteRowsEvent, XidEvent],
        )
        try:
            for event in stream:
                if isinstance(event, WriteRowsEvent):
                    rows += (next(iter(row["values"].values())) for row in event.rows)
                elif isinstance(event, XidEvent):
                    sys.stdout.writelines(f"row {row}\n" for row in rows)
                    position = gtid if is_mariadb else str(GtidSet(position) + Gtid(gtid))
                    stream.auto_position = position  # the library reconnects with this
                else:
                    gtid, rows = event.gtid, []
        except Exception as error:
            print("error", repr(error))
        with suppress(Exception):
            stream.close()
        time.sleep(0.2)


if __name__ == "__main__":
    _follow(*sys.argv[1:])
