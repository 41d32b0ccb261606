"""The quoting of values in SQL statements."""

from __future__ import annotations

import pytest

from services.mysql.literals import quoted_host


@pytest.mark.parametrize("name", ["a'b", "a b", "", "a;b", "a\nb", "x" * 256])
def test_an_invalid_host_name_is_rejected_by_quoting(name: str) -> None:
    with pytest.raises(ValueError, match="is not a host name"):
        quoted_host(name)
