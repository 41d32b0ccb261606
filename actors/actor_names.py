"""Names and Ray options of the actors. All actors are in the Ray namespace ``orchestray``."""

from __future__ import annotations

from typing import Any

NAMESPACE = "orchestray"
TOPOLOGY = "topology"
LEADER = "leader"
GATEWAY = "gateway:head"
LEASE_GROUP = "lease"  # the gateway's concurrency group for election updates
LOCKS = LEADER_LOCK, TOPOLOGY_LOCK, GATEWAY_LOCK = "leader.lock", "topology.lock", "gateway.lock"
"""Lock files in the node directory. Each is held by the process that runs the corresponding actor."""


def head_options(name: str) -> dict[str, Any]:
    """Return the options for a singleton actor on the Ray head node, which Ray restarts indefinitely."""
    return {
        "name": name,
        "namespace": NAMESPACE,
        "lifetime": "detached",
        "get_if_exists": True,
        "max_restarts": -1,
        "max_task_retries": 0,
        "num_cpus": 0,
        "resources": {"node:__internal_head__": 0.0001},
    }


def pinned_to(node_id: str) -> dict[str, Any]:
    """Return the options for running on one Ray node. Ray ignores a soft affinity without resources."""
    from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

    return {
        "num_cpus": 0,
        "resources": {},
        "scheduling_strategy": NodeAffinitySchedulingStrategy(node_id, soft=False),
    }


def probe_options(name: str, node_id: str = "") -> dict[str, Any]:
    """Return the options for a probe on a worker, with which it dies, or by default on the head."""
    return head_options(name) | (pinned_to(node_id) if node_id else {})


def gateway_name(address: str) -> str:
    """Return the name of a worker node's gateway. The head node's gateway is named `GATEWAY`."""
    return f"gateway:{address}"


def gateway_options(name: str, node_id: str = "") -> dict[str, Any]:
    """Return the options for a gateway pinned to a Ray node (default: the head). It dies with that node."""
    options = probe_options(name, node_id)
    return {**options, "max_concurrency": 1000, "concurrency_groups": {LEASE_GROUP: 1}}


def is_gateway(name: str) -> bool:
    return name.startswith("gateway:")


def is_probe(name: str) -> bool:
    return name.startswith(("probe:", "probe-pack:", "probe-fallback:"))
