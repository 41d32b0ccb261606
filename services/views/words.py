"""Formats numbers, times, lists, server names and refusals for the web page."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from functools import lru_cache
from ipaddress import ip_address

from services.model.keys import InstanceKey
from services.model.plurals import pluralize
from services.planning.plan import Cause, RankingEntry, RefusalCode

__all__ = [
    "ShortNames",
    "capitalize_first",
    "describe_refusal",
    "format_duration",
    "format_time_of_day",
    "join_words",
    "pluralize",
    "shorten_message",
    "shorten_times",
]

_SERVER = re.compile(r"([\w.-]+):(\d{1,5})\b")
_TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ")
_MINUTE, _HOUR, _DAY = 60, 3600, 86_400


def join_words(words: Sequence[str], *, most: int = 3) -> str:
    """Join words as ``a, b and c``. Beyond the first ``most`` words, only give the number of the rest."""
    if len(words) > most:
        return f"{', '.join(words[:most])} and {len(words) - most} more"
    return " and ".join(filter(None, (", ".join(words[:-1]), *words[-1:])))


def format_duration(seconds: float) -> str:
    """Format a duration in a single unit, such as ``12 s``, ``13 min``, ``4 h`` or ``3 days``."""
    if seconds < 0.95:
        return f"{seconds * 1000:.0f} ms"
    if seconds < 100:
        return f"{seconds:.1f} s" if seconds < 9.95 and seconds != int(seconds) else f"{seconds:.0f} s"
    if seconds < _HOUR:
        return f"{seconds / _MINUTE:.0f} min"
    if seconds < 2 * _DAY:
        return f"{seconds / _HOUR:.1f}".removesuffix(".0") + " h"
    return f"{seconds / _DAY:.0f} days"


def format_time_of_day(at: str, now: str = "", *, seconds: bool = False) -> str:
    """Format a stored timestamp as a time of day, ``02:03``. Add the date if it differs from ``now``."""
    date, _, time = at.removesuffix("Z").replace(" ", "T").partition("T")
    short = time if seconds else time[:5]
    return short if not now or now.startswith(date) else f"{short} on {date}"


def shorten_times(text: str, now: str) -> str:
    """Replace each timestamp in the text with its time of day."""
    return _TIMESTAMP.sub(lambda match: format_time_of_day(match[0], now, seconds=True), text)


def capitalize_first(text: str) -> str:
    """Capitalise the first letter, unless the text appears to begin with a server name."""
    return text[:1].upper() + text[1:] if text.partition(" ")[0].isalpha() else text


class ShortNames:
    """Shortens server names by omitting the default port and, where that is unambiguous, the domain."""

    def __init__(self, keys: Iterable[InstanceKey], *, without: str = "", default_port: int = 3306) -> None:
        """Index the known servers. ``without`` is removed from host names (RemoveTextFromHostnameDisplay)."""
        self._without, self._port = without, default_port
        self._hosts = {key.hostname for key in keys}
        self._labels = Counter(map(_strip_domain, self._hosts))

        self._cache: dict[InstanceKey, str] = {}

    def __call__(self, key: InstanceKey) -> str:
        name = self._cache.get(key)
        if name is None:
            name = self._cache[key] = self._shorten(key)
        return name

    def within(self, text: str) -> str:
        """Replace the ``host:port`` of each known server in the text with its short name."""
        return _SERVER.sub(self._replace_match, text)

    def _replace_match(self, match: re.Match[str]) -> str:
        host, port = match[1], int(match[2])
        return self(InstanceKey(host, port)) if host in self._hosts else match[0]

    def _shorten(self, key: InstanceKey) -> str:
        host = key.hostname
        short = host.replace(self._without, "") or host if self._without else host
        if short == host and self._labels[_strip_domain(host)] <= 1:
            short = _strip_domain(host)
        if key.port in (self._port, 0):
            return short
        return f"[{short}]:{key.port}" if ":" in short else f"{short}:{key.port}"


@lru_cache(maxsize=16_384)
def _strip_domain(host: str) -> str:
    """Return the host name without its domain. An IP address is returned unchanged."""
    try:
        ip_address(host)
    except ValueError:
        return host.partition(".")[0] or host
    return host


def shorten_message(text: str, name: ShortNames) -> str:
    """Shorten server names and drop the final period. Never truncate, because the remedy comes last."""
    return name.within(text).strip().removesuffix(".")


def describe_refusal(cause: Cause, ranking: Sequence[RankingEntry], name: ShortNames) -> str:
    text = cause.text
    if cause.unreachable:
        servers = ", ".join(map(name, cause.unreachable))
        text = f"{servers} cannot be reached and may hold acknowledged writes"
    elif cause.code is RefusalCode.NO_ELIGIBLE_REPLICA and ranking:
        text = f"{name(ranking[0].key)} may not be promoted: {ranking[0].reasons[0]}"
    return shorten_message(text, name)
