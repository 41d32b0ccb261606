"""Commands that discover, forget and list servers and clusters."""

from __future__ import annotations

from api.cli.client import printers
from api.cli.client.command import change, query

TOPOLOGY = (
    change(
        "discover", "discover/{instance}", printers.details_instance, "Lookup an instance, investigate it"
    ),
    change(
        "async-discover",
        "async-discover/{instance}",
        printers.details_instance,
        "Lookup an instance, investigate it in the background",
    ),
    change("forget", "forget/{instance}", printers.no_output, "Forget about an instance's existence"),
    change("forget-cluster", "forget-cluster/{hint}", printers.no_output, "Forget about a cluster"),
    query("topology", "topology/{hint}", printers.details_text, "Show an ascii-graph of a topology"),
    query(
        "topology-tabulated",
        "topology-tabulated/{hint}",
        printers.details_text,
        "Show an ascii-graph of a topology, in tabulated form",
    ),
    query(
        "topology-tags",
        "topology-tags/{hint}",
        printers.details_text,
        "Show an ascii-graph of a topology with the tags of its instances",
    ),
    change(
        "snapshot-topologies",
        "snapshot-topologies",
        printers.details_text,
        "Take a snapshot of all topologies",
    ),
    query("clusters", "clusters-info", printers.field("ClusterName"), "List all clusters"),
    query(
        "clusters-alias",
        "clusters-info",
        printers.field("ClusterName", "ClusterAlias"),
        "List all clusters with their aliases",
    ),
    query("search", "search?s={text}", printers.keys, "Search for instances matching given text"),
    query(
        "instance which-instance",
        "instance/{instance}",
        printers.field_key("Key"),
        "Output the fully-qualified hostname:port of the given instance",
    ),
    query(
        "which-master",
        "instance/{instance}",
        printers.field_key("MasterKey"),
        "Output the master of a given instance",
    ),
    query(
        "which-replicas",
        "instance-replicas/{instance}",
        printers.keys,
        "Output the direct replicas of a given instance",
    ),
    query(
        "which-broken-replicas",
        "instance-replicas/{instance}",
        printers.broken_replicas,
        "Output the direct replicas of a given instance whose replication stopped with an error",
    ),
    query("which-cluster", "cluster-info/{hint}", printers.field("ClusterName"), "Output a cluster's name"),
    query(
        "which-cluster-alias",
        "cluster-info/{hint}",
        printers.field("ClusterAlias"),
        "Output a cluster's alias",
    ),
    query(
        "which-cluster-domain",
        "cluster-info/{hint}",
        printers.field("ClusterDomain"),
        "Output a cluster's domain",
    ),
    query(
        "resolve",
        "resolve/{instance}",
        printers.details_key,
        "Check that the node can connect to a server's port",
    ),
    query("bulk-instances", "bulk-instances", printers.bare_keys, "List all known servers"),
    change(
        "reset-hostname-resolve-cache",
        "reset-hostname-resolve-cache",
        printers.message,
        "Clear the cache of resolved host names",
    ),
    query(
        "which-cluster-master", "master/{hint}", printers.field("ClusterName"), "Output a cluster's master"
    ),
    query("which-cluster-instances", "cluster/{hint}", printers.keys, "Output the members of a cluster"),
    query(
        "which-cluster-osc-replicas",
        "cluster-osc-replicas/{hint}",
        printers.keys,
        "Output replicas that could serve as control replicas of an online schema change",
    ),
    query(
        "which-cluster-osc-running-replicas",
        "cluster-osc-replicas/{hint}",
        printers.running_replicas,
        "Output the control replicas for an online schema change that are currently replicating",
    ),
    query("all-clusters-masters", "masters", printers.keys, "List the writeable masters, one per cluster"),
    query("all-instances", "all-instances", printers.keys, "List all known instances"),
    query(
        "downtimed which-downtimed-instances",
        "downtimed/{hint}",
        printers.keys,
        "List downtimed instances, of one cluster or all",
        needs="",
    ),
    query("dominant-dc", "masters", printers.dominant_data_center, "Show the data center with most masters"),
    query(
        "is-replicating",
        "instance/{instance}",
        printers.key_if_threads_in_state(1),
        "Output the instance if it is replicating, else nothing",
    ),
    query(
        "is-replication-stopped",
        "instance/{instance}",
        printers.key_if_threads_in_state(0),
        "Output the instance if both of its replication threads are stopped, else nothing",
    ),
    query(
        "which-gtid-errant",
        "instance/{instance}",
        printers.field("GtidErrant"),
        "Output the errant transactions of an instance",
    ),
    query(
        "locate-gtid-errant",
        "locate-gtid-errant/{instance}",
        printers.details_texts,
        "List the binary logs that contain an instance's errant transactions",
    ),
    query(
        "last-pseudo-gtid",
        "last-pseudo-gtid/{instance}",
        printers.details_text,
        "Refused, because Pseudo-GTID is not supported",
    ),
    query(
        "can-replicate-from",
        "can-replicate-from/{instance}/{destination}",
        printers.key_if_allowed,
        "Output the destination (-d) if the instance (-i) can replicate from it, else nothing",
    ),
    query(
        "can-replicate-from-gtid",
        "can-replicate-from-gtid/{instance}/{destination}",
        printers.key_if_allowed,
        "Output the destination (-d) if the instance (-i) can replicate from it by GTID, else nothing",
    ),
)
