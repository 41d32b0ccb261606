"""What is packed for a call arrives as it was, through Ray's pickler."""

from __future__ import annotations

from ray import cloudpickle

from actors.packed import packed
from tests.support.mysql.many_servers import ManyServers


def test_a_packed_value_arrives_as_it_was() -> None:
    push = ManyServers(2).pushes.next()
    assert cloudpickle.loads(cloudpickle.dumps((packed(push), 5), protocol=5)) == (push, 5)
