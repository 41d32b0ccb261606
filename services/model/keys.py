"""How instances are named: ``host:port``."""

from __future__ import annotations

from dataclasses import dataclass
from ipaddress import IPv6Address

from services.model.fast_pickle import fast_pickle

__all__ = ["NO_KEY", "InstanceKey", "InvalidInstanceKeyError", "host_and_port", "same_host"]

_LONGEST_NUMBER = 18
"""Digits; of some thousands Python makes no number."""
_LEAST_PORT = 1024
"""Behind an address without brackets a smaller number is a part of the address."""


class InvalidInstanceKeyError(ValueError):
    """A text that should name an instance does not; the message says why."""


@fast_pickle
@dataclass(frozen=True, slots=True, order=True)
class InstanceKey:
    """The name of one MySQL server. Sorted by hostname, then port, as the API lists them."""

    hostname: str
    port: int

    def __str__(self) -> str:
        return f"{self.hostname}:{self.port}"

    @classmethod
    def parse(cls, text: str, default_port: int = 3306) -> InstanceKey:
        """Read ``host``, ``host:port``, ``[v6]:port``, and ``v6:port`` as it is printed.

        Raises InvalidInstanceKeyError if the host is empty or the port is not within 1..65535.
        """
        text = text.strip()
        host, port_text = host_and_port(text)
        if not host:
            raise InvalidInstanceKeyError(f"no host name in {text!r}: write host:port")
        if not port_text:
            return cls(host, default_port)
        is_number = port_text.isascii() and port_text.isdigit() and len(port_text) <= _LONGEST_NUMBER
        if not is_number or not 1 <= int(port_text) <= 65535:
            raise InvalidInstanceKeyError(f"the port in {text!r} is not a number within 1..65535")
        return cls(host, int(port_text))

    @property
    def is_detached(self) -> bool:
        """A replica whose source host was made unusable on purpose carries ``//host``."""
        return self.hostname.startswith("//")

    @property
    def names_a_server(self) -> bool:
        """False for the absent key, ``_`` (replication was reset) and detached names."""
        return self.hostname not in ("", "_") and not self.is_detached and self.port != 0


def host_and_port(text: str) -> tuple[str, str]:
    """The two parts of what names an instance; the port is "" if there is none, and may be no number.

    ``2001:db8::5:3306`` can be read in two ways: as our own output, or as an address that ends so. It is the
    former. With brackets there is no doubt.
    """
    if text.startswith("[") and "]" in text:
        host, _, rest = text[1:].partition("]")
        return host, rest.removeprefix(":")
    if text.count(":") < 2:
        host, _, port = text.partition(":")
        return host, port
    host, _, port = text.rpartition(":")
    is_port = port.isascii() and port.isdigit() and len(port) <= _LONGEST_NUMBER and int(port) >= _LEAST_PORT
    return (host, port) if is_port and _ipv6(host) is not None else (text, "")


def same_host(one: str, other: str) -> bool:
    """Whether two texts are one host name or address, whatever letters and zeros it is written with."""
    if one.casefold() == other.casefold():
        return True
    return ":" in one and ":" in other and _ipv6(one) is not None and _ipv6(one) == _ipv6(other)


def _ipv6(text: str) -> IPv6Address | None:
    try:
        return IPv6Address(text)
    except ValueError:
        return None


NO_KEY = InstanceKey("", 0)
"""The absent key: the master of a master."""
