"""Unsupported orchestrator routes. Each returns an error that gives the reason and an alternative.

Without these routes the response would be 404, which orchestrator-client interprets as the server being down.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from starlette.responses import Response

from api.routes.call import ToCall
from api.routes.descriptions import Reply
from api.routes.routing import change_router, route

changes = change_router(here=True, audits=False)

_PAIR = ":host/:port/:below_host/:below_port"
_ONE = ":host/:port"

_PSEUDO = "Pseudo-GTID is not supported: use GTID (gtid_mode=ON, or MariaDB's own)"
_BINLOG_SERVERS = "binlog servers are not supported: replicate from a MySQL or MariaDB server instead"
_AGENTS = "Agents not served: host agents are not supported"
_ALIASES = "reload-cluster-alias is retired: aliases follow DetectClusterAliasQuery and set-cluster-alias"

REFUSED: tuple[tuple[str, tuple[str, ...]], ...] = (
    (_BINLOG_SERVERS, (f"regroup-replicas-bls/{_ONE}", f"regroup-slaves-bls/{_ONE}")),
    (
        _PSEUDO,
        (
            f"match/{_PAIR}",
            f"match-below/{_PAIR}",
            f"match-up/{_ONE}",
            f"match-replicas/{_PAIR}",
            f"match-slaves/{_PAIR}",
            f"match-up-replicas/{_ONE}",
            f"match-up-slaves/{_ONE}",
            f"regroup-replicas-pgtid/{_ONE}",
            f"regroup-slaves-pgtid/{_ONE}",
            f"last-pseudo-gtid/{_ONE}",
        ),
    ),
    (_ALIASES, ("reload-cluster-alias",)),
    (
        _AGENTS,
        (
            "agents", "agent/:host", "agent-umount/:host", "agent-mount/:host", "agent-create-snapshot/:host",
            "agent-removelv/:host", "agent-mysql-stop/:host", "agent-mysql-start/:host",
            "agent-custom-command/:host/:command", "agent-seed/:target_host/:source_host",
            "agent-active-seeds/:host", "agent-recent-seeds/:host", "agent-seed-details/:seed_id",
            "agent-seed-states/:seed_id", "agent-abort-seed/:seed_id", "seeds",
        ),
    ),
)  # fmt: skip
"""The unsupported routes, grouped by their error message."""

_ALWAYS_REFUSED = Reply(None, is_enveloped=True, always_refused=True)


def _make_refusal_handler(text: str) -> Callable[[ToCall], Awaitable[Response]]:
    async def refuse(call: ToCall) -> Response:
        return call.error(text)

    refuse.__doc__ = f"Refused: {text}."
    return refuse


for _text, _paths in REFUSED:
    route(changes, *_paths, reply=_ALWAYS_REFUSED)(_make_refusal_handler(_text))
