"""The accounts and TLS settings with which orchestray logs in to servers."""

from __future__ import annotations

import ssl
from dataclasses import dataclass, field, replace

from services.host.tls_errors import isolate_errors
from services.host.tls_files import client_context, current_context, local_path
from services.model.addresses import endpoint_matches
from services.model.keys import InstanceKey

_prefers_second: set[tuple[InstanceKey, str]] = set()
"""The servers and users whose second password worked last. Failed logins can lock an account."""


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """The paths of the TLS files for connections to servers. An unused path is empty."""

    ca: str = ""
    certificate: str = ""
    private_key: str = ""
    verify: bool = True
    verifies_name: bool = False

    @property
    def paths(self) -> tuple[str, str, str]:
        return self.ca, self.certificate, self.private_key

    @property
    def verifies_server(self) -> bool:
        return self.verify and (self.verifies_name or bool(self.ca))


@dataclass(frozen=True, slots=True)
class HostAccount:
    """The account for the servers that match a host filter."""

    pattern: str
    user: str
    password: str = field(repr=False)
    second_password: str = field(default="", repr=False)


@dataclass(frozen=True, slots=True)
class Login:
    """The login settings for topology servers. They are sent between processes, so hold no SSL context."""

    user: str
    password: str = field(repr=False)
    tls: TlsFiles | None = None
    tls_always: bool = False
    """If False, TLS is used only if the server (error 3159) or the account (error 1045) requires it."""
    offered_tls: TlsFiles | None = None
    """If set, TLS is also used with every server that offers it, unless the handshake fails."""
    observes_only: bool = False
    """If True, this login cannot open a session that changes a server."""
    second_password: str = field(default="", repr=False)
    by_host: tuple[HostAccount, ...] = ()
    external_sources: tuple[str, ...] = ()
    """Host filters for the servers that this login never changes."""
    certificate_name: str = ""
    """The name that the server's certificate must have, if the server is reached at another address."""
    allowed_networks: tuple[str, ...] = ()
    """No address outside these networks is contacted. If there are none, every address is allowed."""
    allows_cleartext: bool = False
    """If True, a server may ask for the password in clear text, even without verified TLS."""

    def with_account(self, user: str, password: str) -> Login:
        """Return a login that uses only this account, on every server."""
        return replace(self, user=user, password=password, second_password="", by_host=())

    def account_for(self, key: InstanceKey) -> HostAccount:
        matching = (account for account in self.by_host if endpoint_matches((account.pattern,), key))
        return next(matching, None) or HostAccount("", self.user, self.password, self.second_password)

    def attempts_for(self, key: InstanceKey) -> list[Login]:
        """Return one login for each password of the server's account, first the one that worked last."""
        if not self.by_host and not self.second_password:
            return [self]
        account = self.account_for(key)
        passwords = [account.password, *filter(None, [account.second_password])]
        if (key, account.user) in _prefers_second:
            passwords.reverse()
        return [self.with_account(account.user, password) for password in passwords]

    def uses_second_password(self, key: InstanceKey) -> bool:
        return self.attempts_for(key)[0].password != self.account_for(key).password

    def prefer(self, key: InstanceKey, accepted: Login) -> None:
        """Remember which of `attempts_for` the server has accepted."""
        if accepted.password == self.account_for(key).password:
            _prefers_second.discard((key, accepted.user))
        else:
            _prefers_second.add((key, accepted.user))


def tls_context(files: TlsFiles) -> ssl.SSLContext:
    """Return the SSL context for server connections. Raises OSError or ssl.SSLError for unusable files."""
    return current_context(files, files.paths, lambda: _new_context(files))


def _new_context(files: TlsFiles) -> ssl.SSLContext:
    if files.verifies_server or any(files.paths):
        context = client_context(files.ca)
    else:  # loading the system's CAs blocks the event loop, on a busy host until a change's sessions expire
        context = isolate_errors(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    # An auto-generated server certificate contains no host name.
    context.check_hostname = files.verify and files.verifies_name
    context.verify_mode = ssl.CERT_REQUIRED if files.verifies_server else ssl.CERT_NONE
    if files.certificate:
        context.load_cert_chain(local_path(files.certificate), local_path(files.private_key) or None)
    return context
