"""Runs Ray's dashboard without its usage reporter: ``python dashboard.py RAYS_DASHBOARD_PY OPTION...``.

Even with usage statistics disabled, the reporter queries cloud metadata services and sends its disabled state
to Ray's collector. Ray has no option to turn that off. The module stays loaded for the dashboard's routes.
"""

from __future__ import annotations

import runpy
import sys
from pathlib import Path

UNGUARDED = "the guard against outside contact does not support this Ray version"


def warn_unguarded(error: Exception) -> None:
    print(
        f"orchestray: {UNGUARDED} ({error}), so Ray may contact cloud metadata services and "
        "usage-stats.ray.io: block them in a firewall, or install Ray 2.61",
        file=sys.stderr,
        flush=True,
    )


async def _report_nothing(_: object) -> None:
    return


def _main() -> None:
    del sys.argv[0]
    sys.path[0] = str(Path(sys.argv[0]).parent)  # as if Ray's file had been run directly
    try:
        from ray.dashboard.modules.usage_stats.usage_stats_head import UsageStatsHead

        vars(UsageStatsHead)["run"]  # an assignment would hide that the method is gone
    except (ImportError, KeyError) as error:
        warn_unguarded(error)
    else:
        UsageStatsHead.run = _report_nothing
    runpy.run_path(sys.argv[0], run_name="__main__")


if __name__ == "__main__":
    _main()
