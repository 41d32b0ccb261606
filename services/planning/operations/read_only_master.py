"""Plans the repair of a read-only master, which ``RecoverNonWriteableMaster`` enables."""

from __future__ import annotations

from services.cluster_record.write_gate import WriteReason, write_gate
from services.model.keys import InstanceKey
from services.planning.operations.control import make_writable_steps
from services.planning.plan import Plan, in_sequence
from services.planning.relocation.move_checks import Servers
from services.planning.relocation.orphans import EarlierRounds


def plan_make_writable(master: InstanceKey, servers: Servers, _before: EarlierRounds) -> Plan:
    """Plan to make a read-only master writable. The plan's successor is the master itself."""
    known = servers.known(master)
    gate = write_gate(WriteReason.READ_ONLY_ROOT, known, known, servers)
    if why := gate.refusal if known.is_last_check_valid else f"it is unreachable: {known.last_check_error}":
        return Plan(name="recover", subject=master, steps=(), left_out={master: why})
    return Plan(
        name="recover", subject=master, steps=in_sequence(make_writable_steps(known, gate)), successor=master
    )
