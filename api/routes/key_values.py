"""Routes that publish cluster masters to key-value stores."""

from __future__ import annotations

from starlette.responses import Response

from api.routes.call import Call, ToCall
from api.routes.descriptions import Enveloped
from api.routes.routing import change_router, route
from api.wire.json_types import KVPair

changes = change_router()


@route(changes, "submit-masters-to-kv-stores", reply=Enveloped(list[KVPair]))
async def submit_all(call: ToCall) -> Response:
    """Write the masters of all clusters to the key-value stores."""
    return await _submit(call, tuple(cluster.id for cluster in call.topology.clusters if cluster.id))


@route(changes, "submit-masters-to-kv-stores/:hint", reply=Enveloped(list[KVPair]))
async def submit(call: ToCall, hint: str) -> Response:
    """Write the master of one cluster to the key-value stores."""
    return await _submit(call, (call.cluster(hint).id,))


async def _submit(call: Call, cluster_ids: tuple[str, ...]) -> Response:
    pairs = await call.node.submit_masters(cluster_ids)
    submitted = [KVPair(Key=key, Value=value) for key, value in pairs.items()]
    return call.ok(f"Submitted {len(submitted)} masters", submitted)
