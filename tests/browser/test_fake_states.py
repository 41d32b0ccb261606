"""The fake states have the fields of the real ones, without which the page would not be drawn."""

import pytest

from api.wire.page.clusters import ClusterState, Standing
from api.wire.page.trees import ServerState
from tests.browser.fake_states import STANDING, cluster, server


@pytest.mark.parametrize(
    ("fake", "real"), [(STANDING, Standing), (cluster("orders"), ClusterState), (server("db1"), ServerState)]
)
def test_a_fake_state_has_the_fields_of_the_real_one(fake, real):
    assert fake.keys() == real.__annotations__.keys()
