"""The error for a change that the store did not make, or may have made."""

from __future__ import annotations

import pytest

from actors.leader.actor import translate_store_errors
from services.model.request_errors import RequestUnconfirmedError, UnavailableError
from services.store.errors import StoreError, StoreFullError, StoreTimeoutError


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (StoreTimeoutError("no response within 3 s"), RequestUnconfirmedError),
        (StoreFullError("no room"), UnavailableError),
    ],
)
async def test_only_what_was_not_done_is_unavailable(error: StoreError, expected: type[Exception]) -> None:
    async def work() -> None:
        raise error

    with pytest.raises(expected, match=str(error)):
        await translate_store_errors(work())
