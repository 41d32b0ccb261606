"""A busy master for the failover benchmark: sysbench, and many idle sessions."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator

from scripts.benchmarks.harness import connect
from services.sandbox.accounts import Account
from services.sandbox.server import MySQLServer

_IDLE_SESSIONS = 500
_TRANSACTIONS_A_SECOND = 150
_WARM_UP_SECONDS = 3.0


@contextlib.contextmanager
def under_load(master: MySQLServer, account: Account) -> Iterator[None]:
    if shutil.which("sysbench") is None:
        sys.exit("bench: --load needs sysbench on PATH")
    command = [
        "sysbench", "oltp_read_write", f"--mysql-host={master.host}", f"--mysql-port={master.port}",
        f"--mysql-user={account.user}", f"--mysql-password={account.password}", "--mysql-db=app",
        "--table-size=2000", "--threads=4",
    ]  # fmt: skip
    master.execute(f"SET GLOBAL max_connections = {2 * _IDLE_SESSIONS}")
    if not master.query("SHOW TABLES FROM app LIKE 'sbtest1'"):
        subprocess.run([*command, "prepare"], check=True, stdout=subprocess.DEVNULL, timeout=120)
    with contextlib.ExitStack() as cleanups:
        for _ in range(_IDLE_SESSIONS):
            cleanups.callback(connect(master, account).close)
        options = f"--rate={_TRANSACTIONS_A_SECOND}", "--time=120", "run"
        running = cleanups.enter_context(subprocess.Popen([*command, *options], stdout=subprocess.DEVNULL))
        cleanups.callback(running.kill)
        time.sleep(_WARM_UP_SECONDS)
        if running.poll() is not None:
            sys.exit("bench: sysbench ended before the failover")
        yield
