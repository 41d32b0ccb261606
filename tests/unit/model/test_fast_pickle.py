"""Values that are sent between actors survive the fast pickling unchanged."""

from __future__ import annotations

import copy
import pickle
from dataclasses import FrozenInstanceError, dataclass, replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from services.model.channel import Channel, ChannelTls
from services.model.coordinates import BinlogCoordinates
from services.model.fast_pickle import fast_pickle
from services.model.instance import Instance
from services.model.keys import InstanceKey

_KEYS = st.builds(InstanceKey, st.text(), st.integers(0, 65535))
_COORDINATES = st.builds(BinlogCoordinates, st.text(), st.integers(0, 2**63 - 1), st.booleans())
_CHANNELS = st.builds(Channel, name=st.text(), master_key=_KEYS, read_coordinates=_COORDINATES)
_INSTANCES = st.builds(
    Instance,
    key=_KEYS,
    master_key=_KEYS,
    self_coordinates=_COORDINATES,
    channels=st.lists(_CHANNELS, max_size=2).map(tuple),
    replication_tls=st.builds(ChannelTls, ca_file=st.text()),
    uptime_seconds=st.integers(),
    problems=st.lists(st.text(), max_size=2).map(tuple),
)


@given(_INSTANCES | _KEYS | _COORDINATES | _CHANNELS)
def test_pickling_and_deep_copying_preserve_value_type_and_hash(sent: object) -> None:
    for arrived in (pickle.loads(pickle.dumps(sent, protocol=5)), copy.deepcopy(sent)):
        assert arrived == sent
        assert type(arrived) is type(sent)
        assert hash(arrived) == hash(sent)


def test_an_unpickled_value_is_still_frozen() -> None:
    sent = Instance(key=InstanceKey("a", 1), uptime_seconds=7)
    arrived = pickle.loads(pickle.dumps(sent))
    with pytest.raises(FrozenInstanceError):
        arrived.uptime_seconds = 8
    assert replace(arrived, uptime_seconds=8).uptime_seconds == 8


def test_a_pickle_with_a_different_number_of_fields_is_rejected() -> None:
    """With one field more or fewer, the values must not be assigned to the wrong fields."""
    restore, values = BinlogCoordinates("binlog.000001", 4).__reduce__()
    for other in (values[:-1], (*values, "more")):
        with pytest.raises(ValueError, match="values to unpack"):
            restore(*other)


def test_a_class_without_slots_is_refused() -> None:
    @dataclass(frozen=True)
    class Loose:
        one: int
        two: int

    with pytest.raises(TypeError, match="slots"):
        fast_pickle(Loose)
