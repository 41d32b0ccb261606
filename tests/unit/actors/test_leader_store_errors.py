"""How the Leader actor translates store errors for a write that failed or may have succeeded."""

from __future__ import annotations

import pytest

from actors.leader.leader_actor import translate_store_errors
from services.model.request_errors import RequestUnconfirmedError, UnavailableError
from services.store.errors import StoreError, StoreFullError, StoreTimeoutError


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (StoreTimeoutError("no response within 3 s"), RequestUnconfirmedError),
        (StoreFullError("no room"), UnavailableError),
    ],
)
async def test_a_store_timeout_is_unconfirmed_and_a_full_store_is_unavailable(
    error: StoreError, expected: type[Exception]
) -> None:
    async def work() -> None:
        raise error

    with pytest.raises(expected, match=str(error)):
        await translate_store_errors(work())
