"""A probe stays small: neither its code nor its assignment imports the rest of the program."""

from __future__ import annotations

import pickle
import subprocess
import sys

from actors.probe import Assignment
from services.config import from_mapping
from services.model.keys import InstanceKey
from services.policies.polling import login, watch_policy

HEAVY_LIBRARIES = ("sqlalchemy", "aiosqlite", "fastapi", "starlette", "uvicorn", "pydantic.main")
UNNEEDED_PACKAGES = (
    "api",
    "services.config",
    "services.store",
    "services.monitoring.inventory",
    "services.monitoring.store_sync",
    "services.analysis",
    "services.planning",
)
_IMPORT_SCRIPT = """
import pickle, sys
import actors.probe
pickle.loads(sys.stdin.buffer.read())
print("\\n".join(sys.modules))
"""


def test_a_probe_imports_no_heavy_libraries_or_unneeded_packages() -> None:
    loaded = from_mapping(
        {
            "BackendDB": "sqlite",
            "SQLite3DataFile": "x",
            "DiscoveryIgnoreReplicationUsernameFilters": ["cdc"],
            "DetectDataCenterQuery": "SELECT 1",
        }
    )
    settings = loaded.settings
    assignment = Assignment(login(settings), watch_policy(settings), (InstanceKey("a", 1),))
    done = subprocess.run(
        [sys.executable, "-c", _IMPORT_SCRIPT],
        input=pickle.dumps(assignment),
        capture_output=True,
        check=True,
        timeout=60,
    )
    modules = set(done.stdout.decode().split())
    assert "services.mysql.watching.watcher" in modules
    assert {name for name in modules if name.startswith(HEAVY_LIBRARIES)} == set()
    assert {name for name in modules if name.startswith(UNNEEDED_PACKAGES)} == set()
