"""Reads the expiry times of the configured TLS certificates."""

from __future__ import annotations

import time
from collections.abc import Iterator
from functools import lru_cache
from pathlib import Path

from services.config import Settings
from services.host.tls_files import file_stamp
from services.model.node_fault import Impairment

RENEWAL_SECONDS = 30 * 86_400
"""This long before a certificate expires, `show` warns, and `setup` renews it."""
_PREFIXES = ("", "Raft", "MySQLTopology", "MySQLOrchestrator", "Consul", "Etcd")
_KEYS = (
    *(f"{prefix}SSL{kind}File" for prefix in _PREFIXES for kind in ("Cert", "CA")),
    "ProxySQLAdminSSLCAFile",
)


def expiry_times(settings: Settings) -> dict[str, float]:
    """Return the Unix time at which each readable certificate file expires, by configuration key."""
    files = {key: getattr(settings, key) for key in _KEYS}
    times = {
        key: _expires_at(file, file_stamp(file), key.endswith("CAFile"))
        for key, file in files.items()
        if file
    }
    return {key: at for key, at in times.items() if at is not None}


def expiring_certificates(settings: Settings) -> Iterator[str]:
    for key, at in expiry_times(settings).items():
        yield from expiry_warning(f"{key}: {getattr(settings, key)}", at)


def expiry_warning(subject: str, at: float) -> Iterator[Impairment]:
    if (left := at - time.time()) < RENEWAL_SECONDS:
        when = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(at))
        verb = "expires" if left > 0 else "expired"
        yield Impairment(
            f"{subject} {verb} on {when}; replace it, or if `orchestray setup` made it, run that"
        )


@lru_cache(maxsize=2 * len(_KEYS))
def _expires_at(file: str, _stamp: object, is_authority: bool) -> float | None:
    """Return a chain's earliest expiry time, or a CA bundle's latest, as a bundle may retain old CAs."""
    from cryptography import x509

    try:
        certificates = x509.load_pem_x509_certificates(Path(file).read_bytes())
    except OSError, ValueError:
        return None  # the code that uses the file reports the error
    times = [certificate.not_valid_after_utc.timestamp() for certificate in certificates]
    return max(times) if is_authority else min(times)
