"""What this node trusts of the certificates of other nodes."""

from __future__ import annotations

import ssl
from functools import partial

from services.config import Settings
from services.host.tls_files import current_context

__all__ = ["tls_of_nodes"]


def tls_of_nodes(settings: Settings) -> ssl.SSLContext | None:
    """None without ``UseSSL``: another node may be behind a proxy whose certificate this host trusts.

    Raises OSError if a file cannot be read.
    """
    if not settings.UseSSL:
        return None
    make = partial(_context, settings.SSLCAFile, settings.SSLSkipVerify)
    return current_context(("nodes", settings.SSLSkipVerify), [settings.SSLCAFile], make)


def _context(authority: str, accepts_any: bool) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=authority or None)
    if accepts_any:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context
