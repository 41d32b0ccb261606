"""The pre-shared key is derived slowly, once for each secret, and outside the event loop."""

import hashlib
import secrets
import threading
from dataclasses import replace

import pytest

from tests.unit.leadership.raft.helpers import Pair


@pytest.fixture
def derivations(monkeypatch):
    """Record the secret, thread and cost of each call of the real scrypt."""
    calls, scrypt = [], hashlib.scrypt

    def record(password, **options):
        calls.append(
            (password.decode(), threading.current_thread(), options["n"] * options["r"] * options["p"])
        )
        return scrypt(password, **options)

    monkeypatch.setattr(hashlib, "scrypt", record)
    return calls


async def test_a_rotation_derives_each_key_once_in_another_thread(tmp_path, derivations):
    old, new = secrets.token_hex(8), secrets.token_hex(8)
    async with Pair(tmp_path, {"secret": old}, {"secret": old}) as pair:
        for first, second in ((old, new), (new, old), (new, None)):
            for name, member in (("a", pair.a), ("b", pair.b)):
                await member.use_credentials(replace(pair.configs[name], secret=first, second_secret=second))
                await pair.exchange()
    assert [secret for secret, _, _ in derivations] == [old, new]
    for _, thread, cost in derivations:
        assert thread is not threading.current_thread()
        assert cost >= 2**14 * 8 * 5


async def test_refused_connections_cause_no_derivation(tmp_path, derivations):
    async with Pair(tmp_path, {"secret": secrets.token_hex(8)}, {"secret": secrets.token_hex(8)}) as pair:
        await pair.refused("another secret", "another secret")
    assert len(derivations) == 2
