"""The route of an application to its master, which the node moves with a post hook, as it would a proxy's."""

from __future__ import annotations

import shlex
from contextlib import ExitStack
from pathlib import Path

from tests.trials.cluster import Cluster

_HOOK_SECONDS = 0.3


def route_hook(folder: Path) -> str:
    """Return the hook for all clusters in ``folder``. It does nothing for a cluster without a route."""
    link = f"{shlex.quote(str(folder))}/route-{{successorHost}}"
    return f"if [ -e {link} ]; then sleep {_HOOK_SECONDS}; echo {{successorHost}} >>{link}; fi"


class Route:
    """A file with the addresses of the successive masters. The hook finds it by a link for each server."""

    def __init__(self, cluster: Cluster, cleanup: ExitStack) -> None:
        self._cluster, self._file = cluster, cluster.folder / "route"
        self._file.write_text(f"{cluster[cluster.master].host}\n")
        for server in cluster.servers.values():
            link = cluster.folder.parent / f"route-{server.host}"
            link.symlink_to(self._file)
            cleanup.callback(link.unlink)

    @property
    def server(self) -> str:
        return self._cluster.name_of(self._file.read_text().split()[-1])
