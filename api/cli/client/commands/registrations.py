"""Commands for tags, pools, downtimes, maintenance locks, promotion rules and registered host names."""

from __future__ import annotations

from api.cli.client import printers
from api.cli.client.command import HINT, change, query

REGISTRATIONS = (
    query("tags", "tags/{instance}", printers.texts, "List tags for a given instance"),
    query(
        "tag-value",
        "tag-value/{instance}?tag={tag}",
        printers.text,
        "Get the value of a tag (-t) of an instance",
    ),
    change(
        "tag",
        "tag/{instance}?tag={tag}",
        printers.details_key,
        "Add a tag (-t name or name=value) to an instance",
    ),
    change(
        "untag", "untag/{instance}?tag={tag}", printers.details_keys, "Remove a tag (-t) from an instance"
    ),
    change(
        "untag-all",
        "untag-all?tag={tag}",
        printers.details_keys,
        "Remove a tag (-t name=value) from all instances that have it with this value",
    ),
    query(
        "tagged",
        "tagged?tag={tag}",
        printers.bare_keys,
        "List the instances that match a tag expression (-t): a,b  a=value  ~a  ~a=value",
    ),
    change(
        "submit-pool-instances",
        "submit-pool-instances/{pool}?instances={text}",
        printers.details_text,
        "Set the members of a pool (-l) to a comma-separated list of instances (-i)",
        needs="instance pool",
    ),
    query(
        "which-heuristic-cluster-pool-instances",
        "heuristic-cluster-pool-instances/{hint}/{pool}",
        printers.details_instances,
        "List the instances of a cluster that are in a given pool (-l), or in any pool",
        needs=HINT,
    ),
    change(
        "begin-downtime",
        "begin-downtime/{instance}/{owner}/{reason}/{duration}",
        printers.details_key,
        "Mark an instance as downtimed, for a duration (-u)",
    ),
    change("end-downtime", "end-downtime/{instance}", printers.details_key, "End a downtime"),
    change(
        "begin-maintenance",
        "begin-maintenance/{instance}/{owner}/{reason}",
        printers.details_key,
        "Request a maintenance lock on an instance",
    ),
    change(
        "end-maintenance",
        "end-maintenance/{instance}",
        printers.details_key,
        "Remove the maintenance lock from an instance",
    ),
    change(
        "register-candidate",
        "register-candidate/{instance}/{promotion_rule}",
        printers.details_key,
        "Set the promotion rule (-R) of an instance",
    ),
    change(
        "register-hostname-unresolve",
        "register-hostname-unresolve/{instance}/{hostname}",
        printers.details_key,
        "Register another host name (-H) for replicas to use when connecting to an instance",
    ),
    change(
        "deregister-hostname-unresolve",
        "deregister-hostname-unresolve/{instance}",
        printers.details_key,
        "Remove the host name registered for an instance, so that replicas use its real name",
    ),
    change(
        "revoke-access-tokens",
        "revoke-access-tokens?owner={owner}",
        printers.message,
        "Revoke the access tokens and login cookies of an owner (-o), on all nodes",
    ),
)
