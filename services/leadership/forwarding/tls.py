"""TLS certificate verification for connections to other nodes."""

from __future__ import annotations

import ssl
from functools import partial

from services.config import Settings
from services.host.tls_files import client_context, current_context


def peer_tls_context(settings: Settings) -> ssl.SSLContext | None:
    """Return the TLS context for connecting to other nodes. Raises OSError if a file cannot be read.

    Without ``UseSSL``, return None: another node may be behind a proxy whose certificate the system trusts.
    """
    if not settings.UseSSL:
        return None
    make = partial(_context, settings.SSLCAFile, settings.SSLSkipVerify)
    return current_context(("nodes", settings.SSLSkipVerify), [settings.SSLCAFile], make)


def _context(ca_file: str, skip_verify: bool) -> ssl.SSLContext:
    context = client_context(ca_file)
    if skip_verify:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context
