"""A closed store stays closed, because a connection opened afterwards would leak."""

from __future__ import annotations

import pytest

from services.store.errors import StoreUnavailableError
from services.store.store import Store


async def test_a_closed_store_opens_no_connection(store: Store) -> None:
    await store.close()
    with pytest.raises(StoreUnavailableError, match="is closed"):
        await store.instances.load_all()
    with pytest.raises(StoreUnavailableError, match="is closed"):
        await store.database.write_own(lambda _: None)
