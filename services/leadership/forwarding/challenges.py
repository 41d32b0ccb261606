"""Single-use challenges, valid for a few seconds and only in the process that issued them.

Issuing a challenge uses no memory, because it carries its own HMAC. Only redeemed challenges are stored,
until they expire, and redeeming one requires the setup's secret.
"""

from __future__ import annotations

import hashlib
import hmac
import re
import secrets
from collections.abc import Callable

from services.host.clock import boottime

LASTS_SECONDS = 10.0
_CHALLENGE_PATTERN = re.compile(r"([0-9]{1,15})-([0-9a-f]{32})-([0-9a-f]{64})")


class Challenges:
    def __init__(self, clock: Callable[[], float] = boottime) -> None:
        self._key = secrets.token_bytes(32)
        self._clock = clock
        self._used: dict[str, float] = {}  # challenge -> expiry time

    def issue(self) -> str:
        head = f"{int(self._clock() * 1000)}-{secrets.token_hex(16)}"
        return f"{head}-{self._mac(head)}"

    def redeem(self, challenge: str) -> bool:
        """Return whether the challenge is valid, and mark it as used."""
        now = self._clock()
        self._used = {used: until for used, until in self._used.items() if until >= now}
        form = _CHALLENGE_PATTERN.fullmatch(challenge)
        if form is None or not hmac.compare_digest(self._mac(f"{form[1]}-{form[2]}"), form[3]):
            return False
        until = int(form[1]) / 1000 + LASTS_SECONDS
        if challenge in self._used or now > until:
            return False
        self._used[challenge] = until
        return True

    def _mac(self, head: str) -> str:
        return hmac.new(self._key, head.encode(), hashlib.sha256).hexdigest()
