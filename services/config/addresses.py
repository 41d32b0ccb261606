"""Parses and validates the addresses and URLs in the configuration."""

from __future__ import annotations

import ipaddress
import re

from services.config.errors import InvalidValueError
from services.model.keys import InstanceKey, InvalidInstanceKeyError

_HOST = re.compile(r"[A-Za-z0-9._:%-]*")
_PORT = re.compile(r"[0-9]{1,5}")
_PATH = re.compile(r"[A-Za-z0-9._~!$&'()*+,;=:@/%-]*")


def parse_listen_address(text: str) -> tuple[str, int]:
    """Parse ``:3000``, ``host:port`` or ``[v6]:port`` into host and port.

    The host is returned without brackets. An empty host means all interfaces.
    Raises InvalidValueError (a ValueError) for any other format, or for a port outside 1..65535.
    """
    host, colon, port = text.rpartition(":")
    if not colon:
        raise InvalidValueError('has no port; write ":3000", "host:3000" or "[::1]:3000"')
    if host.startswith("[") and host.endswith("]"):
        host = host[1:-1]
    elif ":" in host:
        raise InvalidValueError('has an IPv6 address without brackets; write it as "[::1]:3000"')
    if not _HOST.fullmatch(host):
        raise InvalidValueError('has an invalid host name; write ":3000", "host:3000" or "[::1]:3000"')
    if not _PORT.fullmatch(port) or not 1 <= int(port) <= 65535:
        raise InvalidValueError("has a port that is not a number within 1..65535")
    return host, int(port)


def check_listen_address(text: str) -> None:
    parse_listen_address(text)


def check_endpoint(text: str) -> None:
    """Raise InvalidValueError unless the text has the form ``host``, ``host:port`` or ``[v6]:port``."""
    try:
        key = InstanceKey.parse(text)
    except InvalidInstanceKeyError:
        key = None
    if key is None or not _HOST.fullmatch(key.hostname):
        raise InvalidValueError('is not a server address; write "host:port", with a port within 1..65535')


def check_network(text: str) -> None:
    """Raise InvalidValueError unless the text is an IP address or a network such as ``10.0.0.0/8``."""
    try:
        ipaddress.ip_network(text, strict=False)
    except ValueError:
        raise InvalidValueError(
            'is neither an IP address nor a network; write "10.0.0.5" or "10.0.0.0/8"'
        ) from None


def check_advertised_url(text: str) -> None:
    """Raise InvalidValueError unless the text is ``http(s)://host:port``, with nothing after the port."""
    scheme, separator, address = text.partition("://")
    fix = 'write "http://host:port" or "https://host:port"'
    if not separator or scheme.lower() not in ("http", "https"):
        raise InvalidValueError(f"does not start with http:// or https://; {fix}")
    if "@" in address:
        raise InvalidValueError(f"contains a user or password; {fix}")
    if any(mark in address for mark in "/?#"):
        raise InvalidValueError(f"has extra text after the port; {fix}")
    host, _ = parse_listen_address(address)
    if not host:
        raise InvalidValueError(f"has no host; {fix}")


def check_url_prefix(text: str) -> None:
    """Raise InvalidValueError unless the text is a URL path. Leading and trailing slashes are optional."""
    if not _PATH.fullmatch(text):
        raise InvalidValueError('is not a valid URL path; write it as "/prefix"')


def check_url_path(text: str) -> None:
    """Raise InvalidValueError unless the text is an absolute URL path."""
    if not text.startswith("/") or not _PATH.fullmatch(text):
        raise InvalidValueError('is not an absolute URL path; write it as "/path"')
