"""How the page writes numbers, times, lists and the names of servers."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from functools import lru_cache
from ipaddress import ip_address

from services.model.keys import InstanceKey
from services.model.plurals import many

__all__ = ["Names", "capital", "clock", "listed", "many", "span"]

_SERVER = re.compile(r"([\w.-]+):(\d{1,5})\b")
_MINUTE, _HOUR, _DAY = 60, 3600, 86_400


def listed(words: Sequence[str], *, most: int = 3) -> str:
    """``a, b and c``; of more than ``most`` the first ones, and how many more there are."""
    if len(words) > most:
        return f"{', '.join(words[:most])} and {len(words) - most} more"
    return " and ".join(filter(None, (", ".join(words[:-1]), *words[-1:])))


def span(seconds: float) -> str:
    """A duration in one unit: ``12 s``, ``13 min``, ``4 h``, ``3 days``."""
    if seconds < 0.95:
        return f"{seconds * 1000:.0f} ms"
    if seconds < 100:
        return f"{seconds:.1f} s" if seconds < 9.95 and seconds != int(seconds) else f"{seconds:.0f} s"
    if seconds < _HOUR:
        return f"{seconds / _MINUTE:.0f} min"
    if seconds < 2 * _DAY:
        return f"{seconds / _HOUR:.1f}".removesuffix(".0") + " h"
    return f"{seconds / _DAY:.0f} days"


def clock(at: str, now: str = "", *, seconds: bool = False) -> str:
    """The time of day of a stored time, ``02:03``; with the date if that is not the one of ``now``."""
    date, _, time = at.removesuffix("Z").replace(" ", "T").partition("T")
    short = time if seconds else time[:5]
    return short if not now or now.startswith(date) else f"{short} on {date}"


def capital(text: str) -> str:
    """With a capital letter at the begin, unless the name of a server seems to stand there."""
    return text[:1].upper() + text[1:] if text.partition(" ")[0].isalpha() else text


class Names:
    """Short names of servers: without domain where that leaves no doubt, and without the usual port."""

    def __init__(self, keys: Iterable[InstanceKey], *, without: str = "", default_port: int = 3306) -> None:
        """``without`` is cut from all host names (RemoveTextFromHostnameDisplay)."""
        self._without, self._port = without, default_port
        self._hosts = {key.hostname for key in keys}
        self._labels = Counter(map(_label, self._hosts))

        self._known: dict[InstanceKey, str] = {}

    def __call__(self, key: InstanceKey) -> str:
        name = self._known.get(key)
        if name is None:
            name = self._known[key] = self._name(key)
        return name

    def within(self, text: str) -> str:
        """The text with short names in place of ``host:port``, of the servers that are known."""
        return _SERVER.sub(self._found, text)

    def _found(self, found: re.Match[str]) -> str:
        host, port = found[1], int(found[2])
        return self(InstanceKey(host, port)) if host in self._hosts else found[0]

    def _name(self, key: InstanceKey) -> str:
        host = key.hostname
        short = host.replace(self._without, "") or host if self._without else host
        if short == host and self._labels[_label(host)] <= 1:
            short = _label(host)
        if key.port in (self._port, 0):
            return short
        return f"[{short}]:{key.port}" if ":" in short else f"{short}:{key.port}"


@lru_cache(maxsize=16_384)
def _label(host: str) -> str:
    """The host name without its domain; an address stays as it is."""
    try:
        ip_address(host)
    except ValueError:
        return host.partition(".")[0] or host
    return host
