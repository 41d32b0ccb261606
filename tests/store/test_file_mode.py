"""Only its owner can read a SQLite store, which has the secret that signs changes."""

import stat

from services.store.store import Store


async def test_a_new_store_and_an_existing_one_are_private(tmp_path):
    def modes():
        return {stat.S_IMODE(file.stat().st_mode) for file in tmp_path.glob("store.db*")}

    first = await Store.open(tmp_path / "store.db")
    try:
        assert modes() == {0o600}
        for file in tmp_path.iterdir():
            file.chmod(0o644)
        await (await Store.open(tmp_path / "store.db")).close()
        assert modes() == {0o600}
    finally:
        await first.close()
