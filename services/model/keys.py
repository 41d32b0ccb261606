"""Instance keys, which identify servers by ``host:port``."""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from ipaddress import IPv6Address

_MAX_DIGITS = 18
"""The most digits that a port may have. ``int()`` raises an error for strings of thousands of digits."""
_MIN_IPV6_PORT = 1024
"""The lowest port after an IPv6 address without brackets. A smaller number is part of the address."""


class InvalidInstanceKeyError(ValueError):
    """Raised when a string is not a valid instance key."""


@dataclass(frozen=True, slots=True, order=True)
class InstanceKey:
    """The address of a MySQL server. Keys sort by host name and then by port, as the API lists them."""

    hostname: str
    port: int

    def __str__(self) -> str:
        return f"{self.hostname}:{self.port}"

    def __reduce__(self) -> tuple[object, ...]:
        return shared_key, (self.hostname, self.port)

    @classmethod
    def parse(cls, text: str, default_port: int = 3306) -> InstanceKey:
        """Parse ``host``, ``host:port``, ``[v6]:port``, or ``v6:port`` as ``str()`` prints it.

        Raises InvalidInstanceKeyError if the host is empty or the port is not within 1..65535.
        """
        text = text.strip()
        host, port_text = host_and_port(text)
        if not host:
            raise InvalidInstanceKeyError(f"no host name in {text!r}: expected host:port")
        if not port_text:
            return cls(host, default_port)
        is_number = port_text.isascii() and port_text.isdigit() and len(port_text) <= _MAX_DIGITS
        if not is_number or not 1 <= int(port_text) <= 65535:
            raise InvalidInstanceKeyError(f"the port in {text!r} is not a number within 1..65535")
        return cls(host, int(port_text))

    @property
    def is_detached(self) -> bool:
        """Return whether the host name was prefixed with ``//`` to detach a replica from its source."""
        return self.hostname.startswith("//")

    @property
    def is_server_address(self) -> bool:
        """Return whether the key is a real address: not empty, detached, or ``_`` (replication was reset)."""
        return self.hostname not in ("", "_") and not self.is_detached and self.port != 0


@lru_cache(maxsize=65_536)
def shared_key(hostname: str, port: int) -> InstanceKey:
    """Return the same object for equal keys, so that dictionaries find it without calling ``__eq__``."""
    return InstanceKey(hostname, port)


def host_and_port(text: str) -> tuple[str, str]:
    """Split an address into host and port. The port is not validated, and is "" if it is missing.

    ``2001:db8::5:3306`` is ambiguous. It is read as a host and a port, because orchestray prints keys in that
    form. Brackets remove the ambiguity.
    """
    if text.startswith("[") and "]" in text:
        host, _, rest = text[1:].partition("]")
        return host, rest.removeprefix(":")
    if text.count(":") < 2:
        host, _, port = text.partition(":")
        return host, port
    host, _, port = text.rpartition(":")
    is_port = port.isascii() and port.isdigit() and len(port) <= _MAX_DIGITS and int(port) >= _MIN_IPV6_PORT
    return (host, port) if is_port and _as_ipv6(host) is not None else (text, "")


def same_host(first: str, second: str) -> bool:
    """Return whether two hosts are equal, ignoring case and differences in IPv6 notation."""
    if first.casefold() == second.casefold():
        return True
    return (
        ":" in first and ":" in second and _as_ipv6(first) is not None and _as_ipv6(first) == _as_ipv6(second)
    )


def _as_ipv6(text: str) -> IPv6Address | None:
    try:
        return IPv6Address(text)
    except ValueError:
        return None


NO_KEY = InstanceKey("", 0)
"""The empty key, used for example as the source of a master."""
