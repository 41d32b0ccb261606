"""A value that is packed for a call passes through Ray's pickler unchanged."""

from __future__ import annotations

from ray import cloudpickle

from actors.packed import packed
from tests.support.mysql.many_servers import ManyServers


def test_a_packed_value_is_unpickled_unchanged() -> None:
    push = ManyServers(2).pushes.next()
    assert cloudpickle.loads(cloudpickle.dumps((packed(push), 5), protocol=5)) == (push, 5)
