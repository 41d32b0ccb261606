"""Compares what a replica has received with what its source has logged, as of the last poll of each."""

from __future__ import annotations

from services.cluster_record.lost_data import parse_gtids_for, transactions_on
from services.model.instance import CheckOutcome, Instance, ThreadState


def has_unreceived(replica: Instance, source: Instance) -> bool:
    if (
        replica.read_coordinates == source.self_coordinates
        or replica.receiver_state is not ThreadState.RUNNING
    ):
        return False
    if not replica.last_check_outcome is source.last_check_outcome is CheckOutcome.OK:
        return False
    if replica.uses_gtid and not parse_gtids_for(source, source.executed) - transactions_on(replica, source):
        return False  # its position may await the next heartbeat
    return bool(replica.read_coordinates.log_file) and replica.read_coordinates < source.self_coordinates
