"""Runs Ray's dashboard without its usage reporter: ``python dashboard.py RAYS_DASHBOARD_PY OPTION...``.

Even with usage statistics disabled, the reporter queries cloud metadata services and sends its disabled state
to Ray's collector. Ray has no option to turn that off. The module stays loaded for the dashboard's routes.
"""

from __future__ import annotations

import runpy
import sys
from pathlib import Path


async def _report_nothing(_: object) -> None:
    return


def _main() -> None:
    del sys.argv[0]
    sys.path[0] = str(Path(sys.argv[0]).parent)  # as if Ray's file had been run directly
    from ray.dashboard.modules.usage_stats.usage_stats_head import UsageStatsHead

    UsageStatsHead.run = _report_nothing
    runpy.run_path(sys.argv[0], run_name="__main__")


if __name__ == "__main__":
    _main()
