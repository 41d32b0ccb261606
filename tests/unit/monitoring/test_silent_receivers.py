"""A connected replica is silent only if it stays behind a position that its source had earlier."""

import pytest

from services.model.coordinates import BinlogCoordinates
from services.model.instance import ThreadState
from services.monitoring.silent_receivers import SilentReceivers
from tests.unit.monitoring.observations import REPLICA, UTC, inventory_with, master, replica


def silence(positions, **facts):
    """Poll every 5 s. ``positions`` are pairs of what the master has written and the replica has received."""
    inventory, receivers = inventory_with(master(), replica()), SilentReceivers()
    for number, pair in enumerate(positions, start=1):
        written, received = (BinlogCoordinates("bin.000001", position) for position in pair)
        inventory.observe([replica(read_coordinates=received, **facts)], now=5.0 * number, utc=UTC)
        inventory.observe([master(self_coordinates=written)], now=5.0 * number + 1, utc=UTC)
        receivers.update(inventory)
    return inventory.instances[REPLICA].unreceived_seconds


@pytest.mark.parametrize(
    ("positions", "seconds"),
    [
        pytest.param([(4, 4)] * 5, 0, id="idle"),
        pytest.param([(4, 4)] * 4 + [(5, 4)], 0, id="a write after the replica's poll"),
        pytest.param([(5, 4), (6, 5), (7, 6), (8, 7)], 0, id="busy"),
        pytest.param([(4, 4)] + [(5, 4)] * 4, 14, id="silent"),
        pytest.param([(4, 4)] + [(9, 4)] * 4 + [(9, 5)], 0, id="receives again"),
    ],
)
def test_the_silence_counts_from_the_first_unreceived_write(positions, seconds):
    assert silence(positions) == seconds


def test_a_stopped_replica_is_not_silent():
    assert silence([(5, 4)] * 5, receiver_state=ThreadState.STOPPED) == 0
