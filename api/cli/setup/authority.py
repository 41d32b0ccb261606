"""The private CA beside the configuration, and the certificates that setup renews.

While a CA is being replaced, its file has the old certificate and then the new one, which signs.
"""

from __future__ import annotations

import time
from collections.abc import Collection
from pathlib import Path

from api.cli.setup.files import write_file
from services.host.certificate_authority import (
    KeyPair,
    expiry_of,
    is_from_own_authority,
    is_issued_for,
    issue,
    new_authority,
    split_bundle,
)
from services.host.files import exists
from services.inspection.certificates import RENEWAL_SECONDS
from services.planning.setup.model import SetupError

CA, CA_KEY, CERTIFICATE, KEY = "ca.pem", "ca.key", "node.pem", "node.key"
_LOOPBACK = ("localhost", "127.0.0.1", "::1")


class Authority:
    """Its methods raise SetupError or OSError."""

    def __init__(self, folder: Path) -> None:
        self.file, self._key_file = folder / CA, folder / CA_KEY
        self.node_file, self._node_key_file = folder / CERTIFICATE, folder / KEY

    def _bundle(self) -> list[bytes]:
        try:
            return split_bundle(self.file.read_bytes()) if exists(self.file) else []
        except ValueError as error:
            raise SetupError(
                f"{self.file} has no certificate ({error}): restore it, or move it and {CA_KEY} away"
            ) from None

    @property
    def is_being_replaced(self) -> bool:
        bundle = self._bundle()
        return len(bundle) > 1 and all(map(is_from_own_authority, bundle))

    @property
    def is_due(self) -> bool:
        """Whether the CA of this host expires soon."""
        return self.can_sign and any(_expires_soon(signer) for signer in self._bundle()[-1:])

    @property
    def can_sign(self) -> bool:
        return exists(self._key_file)

    @property
    def signer(self) -> bytes:
        return self._bundle()[-1]

    def add_new(self) -> None:
        authority = new_authority()
        write_file(self._key_file, authority.key, mode=0o600)
        write_file(self.file, b"".join((*self._bundle(), authority.certificate)), mode=0o644)

    def drop_old(self) -> None:
        write_file(self.file, self.signer, mode=0o644)

    def is_current(self, file: Path, hosts: Collection[str]) -> bool:
        if not (exists(file) and exists(file.with_suffix(".key")) and self._bundle()):
            return False
        certificate = file.read_bytes()
        return is_issued_for(certificate, self.signer, hosts) and not _expires_soon(certificate)

    def renew_node(self, hosts: Collection[str]) -> None:
        pair = self._issue((*hosts, *_LOOPBACK), "orchestray node")
        write_file(self._node_key_file, pair.key)
        write_file(self.node_file, pair.certificate, mode=0o644)

    def renew_server(self, file: Path, hosts: Collection[str]) -> None:
        """With the CA in the chain, MariaDB's newer clients still verify the server by the password."""
        pair = self._issue(hosts, "orchestray server")
        file.parent.mkdir(exist_ok=True)
        write_file(file.with_suffix(".key"), pair.key, mode=0o600)
        write_file(file, pair.certificate + self.signer, mode=0o644)

    def _issue(self, hosts: Collection[str], name: str) -> KeyPair:
        if not self._bundle():
            self.add_new()
        try:
            return issue(KeyPair(self.signer, self._key_file.read_bytes()), dict.fromkeys(hosts), name)
        except (FileNotFoundError, ValueError, TypeError) as error:
            raise SetupError(
                f"{self.file} cannot sign ({error}): put its unencrypted key beside it as {CA_KEY}, or use "
                "the host that has it. If it is lost, run `orchestray setup` with --new-ca"
            ) from None


def _expires_soon(certificate: bytes) -> bool:
    return expiry_of(certificate) - time.time() < RENEWAL_SECONDS
