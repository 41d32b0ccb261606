"""``serve`` only supervises, so it must stay small and be unaffected by failures of Ray."""

from __future__ import annotations

import subprocess
import sys

HEAVY = ("ray", "sqlalchemy", "fastapi", "pydantic", "uvicorn")


def test_serve_imports_no_heavy_packages() -> None:
    command = [sys.executable, "-c", "import sys; import api.cli.serve; print('\\n'.join(sys.modules))"]
    done = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60)
    packages = {name.partition(".")[0] for name in done.stdout.split()}
    assert "api" in packages
    assert packages & set(HEAVY) == set()
