"""Builds the login for the monitored servers."""

from __future__ import annotations

from dataclasses import replace

from services.config import Settings
from services.config.values import Secret
from services.mysql.login import HostAccount, Login, TlsFiles


def login(settings: Settings) -> Login:
    """Return the credentials and TLS settings for connecting to topology servers."""
    files = TlsFiles(
        ca=settings.MySQLTopologySSLCAFile,
        certificate=settings.MySQLTopologySSLCertFile,
        private_key=settings.MySQLTopologySSLPrivateKeyFile,
        verify=not settings.MySQLTopologySSLSkipVerify,
        verifies_name=settings.MySQLTopologySSLVerifyHostname,
    )
    return Login(
        user=settings.MySQLTopologyUser,
        password=settings.MySQLTopologyPassword.reveal(),
        tls=files if settings.MySQLTopologyUseMutualTLS or settings.MySQLTopologyUseMixedTLS else None,
        tls_always=settings.MySQLTopologyUseMutualTLS,
        offered_tls=files if settings.MySQLTopologyPreferTLS else None,
        observes_only=settings.ObserveOnly,
        second_password=settings.MySQLTopologySecondPassword.reveal(),
        by_host=tuple(
            HostAccount(
                pattern,
                entry.get("User", settings.MySQLTopologyUser),
                *(entry.get(name, Secret()).reveal() for name in ("Password", "SecondPassword")),
            )
            for pattern, entry in settings.MySQLTopologyCredentialsByHost.items()
        ),
        external_sources=settings.ExternalSourceFilters,
        allowed_networks=settings.MySQLTopologyAllowedNetworks,
        allows_cleartext=settings.AllowCleartextPasswords,
    )


def polling_login(settings: Settings) -> Login:
    """Return the login for polls and signs of life. They carry no password, so TLS would only slow them."""
    return replace(login(settings), offered_tls=None)
