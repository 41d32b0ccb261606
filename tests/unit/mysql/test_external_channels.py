"""The positions that a filtered MariaDB channel has skipped, and the settings that cannot be copied."""

import pytest

from services.mysql.channels.channel_columns import unknown_settings, unsupported_settings
from services.mysql.polling.external_channels import skipped_positions, with_skipped

SKIPPED = skipped_positions([{"applied": "0-1-7,5-9-100,6-9-3", "logged": "0-1-50,5-9-90,6-9-3"}])


@pytest.mark.parametrize(
    ("position", "advanced"),
    [("0-1-50,5-9-90", ("5-9-100",)), ("5-9-89", ()), ("5-9-101", ()), ("0-1-50", ())],
    ids=["has all logged", "lacks a logged one", "is further", "lacks the domain"],
)
def test_a_position_advances_only_over_transactions_that_were_never_logged(position, advanced):
    assert with_skipped(position, SKIPPED) == advanced


def test_only_settings_in_use_are_reported():
    row = {"Source_Bind": "eth0", "Until_Condition": "None", "NEW_OPTION": "7", "OTHER": "0", "SQL_Delay": 5}
    assert (unsupported_settings(row), unknown_settings(row)) == (("SOURCE_BIND",), ("NEW_OPTION",))
