"""Entry points. ``actors``, ``api`` and ``services`` are in this package (beside it in a checkout).

They import each other by these short names, which other programs' packages may also use. Every orchestray
process therefore puts their directory first in ``sys.path``. The commands and the ``ray start`` hook do that
here, and ``actors.node.connect`` arranges it for Ray's workers.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

__all__ = ["lighten_ray_start", "main", "orchestrator"]


def main() -> int:
    """Run the ``orchestray`` command."""
    _prepend_package_path()
    from api.cli.main import main as command

    return command()


def orchestrator() -> int:
    """Run the ``orchestrator`` command."""
    _prepend_package_path()
    from api.cli.orchestrator import run

    return run(sys.argv[1:])


def lighten_ray_start(parameters: Any, head: bool) -> None:
    """Run ``actors.ray_start.lighten``. Ray calls this through ``RAY_START_HOOK``."""
    _prepend_package_path()
    from actors.ray_start import lighten

    lighten(parameters, head)


def _prepend_package_path() -> None:
    here = Path(__file__).resolve().parent
    sys.path.insert(0, str(here if (here / "actors").is_dir() else here.parent))
