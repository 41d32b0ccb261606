"""What happens to a site before its DBA looks at it."""

from __future__ import annotations

import time
import uuid

from tests.trials.scenario import MASTER, NODE
from tests.trials.sites.scenario import Mishap
from tests.trials.sites.site import OrdinarySite

_REPLICA = "a"


def cause_mishap(site: OrdinarySite) -> None:
    mishap, seconds = site.site.mishap, site.site.seconds
    others = [(MASTER, other) for other in (*site.site.replicas, NODE)]
    partition = [*others, *((other, MASTER) for _, other in others)]
    if mishap in (Mishap.POWER_LOSS, Mishap.MASTER_ISOLATED):
        site.cut(partition)
        time.sleep(0.3)
    if mishap in (Mishap.MASTER_CRASHES, Mishap.MASTER_REBOOTS, Mishap.POWER_LOSS):
        site.crash(MASTER)
    elif mishap in (Mishap.REPLICA_CRASHES, Mishap.REPLICA_REBOOTS):
        site.crash(_REPLICA)
    elif mishap is Mishap.MASTER_HANGS:
        site[MASTER].pause()
    elif mishap is not Mishap.MASTER_ISOLATED:
        _make_mistake(site, mishap)
        return
    if mishap not in (Mishap.MASTER_CRASHES, Mishap.REPLICA_CRASHES):
        time.sleep(seconds)
        site.end_faults()
        for name in site.servers:
            site.boot(name)


def _make_mistake(site: OrdinarySite, mishap: Mishap) -> None:
    master, row = site[MASTER], "INSERT INTO app.conflict VALUES (1)"
    if mishap is Mishap.CONFLICT:
        unlock = [] if site.is_mariadb else ["SET GLOBAL super_read_only = OFF"]
        site[_REPLICA].execute(*unlock, row)
        master.execute(row)
    elif mishap is Mishap.DUMP_LOADED:  # the statements of a plain mysqldump
        purged = f"SET GLOBAL gtid_purged = '+{uuid.uuid4()}:1-3'"
        master.execute("SET sql_log_bin = 0", purged, "INSERT INTO app.prices VALUES (1)")
    else:
        site.execute(_REPLICA, "STOP REPLICA")
    if mishap is Mishap.LOGS_PURGED:
        master.execute(row, "FLUSH LOCAL BINARY LOGS", timeout_seconds=30)
        for _ in range(20):  # the server keeps a log that it still needs
            time.sleep(0.5)
            logs = [entry["Log_name"] for entry in master.query("SHOW BINARY LOGS")]
            if not logs[1:]:
                break
            master.execute(f"PURGE BINARY LOGS TO '{logs[-1]}'")
        site.execute(_REPLICA, "START REPLICA")
