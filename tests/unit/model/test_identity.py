"""MariaDB has no UUID, so a replacement with the same option file differs only in its GTIDs."""

import pytest

from services.model.identity import Identity, why_other_server
from services.model.mariadb_gtid import MariadbGtidSet


def server(number, executed=""):
    return Identity(name=f"server_id {number}", executed=MariadbGtidSet.parse(executed))


@pytest.mark.parametrize(
    ("executed", "is_same"),
    [
        ("0-1-88", True),
        ("0-1-90,0-2-95", True),
        ("0-3-95", True),  # without log_slave_updates, it has followed another member
        ("", False),
        ("0-1-87", False),
        ("0-2-400", False),  # its provisioning wrote more than the cluster has
        ("0-9-400", False),  # it replicates in another cluster
    ],
)
def test_only_a_position_from_a_member_implies_the_expected_transactions(executed, is_same):
    why = why_other_server(server(2, "0-1-88"), server(2, executed), map(server, (1, 2, 3)))
    assert (not why) is is_same
