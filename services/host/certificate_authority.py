"""Creates a private CA, and the certificates that it signs. All values are PEM."""

from __future__ import annotations

import secrets
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

_VALIDITY = timedelta(days=3650)
"""Long, because only a person renews it, and an expired certificate keeps nodes from reaching one another."""
_CA_NAME = "orchestray CA"
_CLOCK_SKEW = timedelta(days=1)
_SigningKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey


class KeyPair(NamedTuple):
    certificate: bytes
    key: bytes


def new_authority() -> KeyPair:
    key, name = ec.generate_private_key(ec.SECP256R1()), _name(f"{_CA_NAME} {secrets.token_hex(4)}")
    builder = (
        _builder(name, key, name, key)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_usage(signs_certificates=True), critical=True)
    )
    return _pair(builder.sign(key, hashes.SHA256()), key)


def issue(authority: KeyPair, hosts: Iterable[str], name: str = "orchestray node") -> KeyPair:
    """Return one certificate for all hosts, as servers and clients. Raises ValueError or TypeError."""
    issuer = x509.load_pem_x509_certificate(authority.certificate)
    signer = serialization.load_pem_private_key(authority.key, password=None)
    if not isinstance(signer, _SigningKey) or signer.public_key() != issuer.public_key():
        raise ValueError("the CA's key does not belong to its certificate")
    key = ec.generate_private_key(ec.SECP256R1())
    purposes = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    builder = (
        _builder(_name(name), key, issuer.subject, signer)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_usage(signs_certificates=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        .add_extension(x509.SubjectAlternativeName(map(_alternative_name, hosts)), critical=False)
    )
    return _pair(builder.sign(signer, hashes.SHA256()), key)


def split_bundle(bundle: bytes) -> list[bytes]:
    """Raises ValueError."""
    return [one.public_bytes(serialization.Encoding.PEM) for one in x509.load_pem_x509_certificates(bundle)]


def is_from_own_authority(certificate: bytes) -> bool:
    return x509.load_pem_x509_certificate(certificate).issuer.rfc4514_string().startswith(f"CN={_CA_NAME} ")


def expiry_of(certificate: bytes) -> float:
    return x509.load_pem_x509_certificate(certificate).not_valid_after_utc.timestamp()


def is_issued_for(certificate: bytes, authority: bytes, hosts: Iterable[str]) -> bool:
    leaf, issuer = map(x509.load_pem_x509_certificate, (certificate, authority))
    names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return leaf.issuer == issuer.subject and set(map(_alternative_name, hosts)) <= set(names)


def new_ssh_key() -> bytes:
    key, form = ec.generate_private_key(ec.SECP256R1()), serialization.PrivateFormat.OpenSSH
    return key.private_bytes(serialization.Encoding.PEM, form, serialization.NoEncryption())


def ssh_public_key(private: bytes) -> str:
    public = serialization.load_ssh_private_key(private, None).public_key()
    return public.public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH).decode()


def _builder(
    subject: x509.Name, key: _SigningKey, issuer: x509.Name, signer: _SigningKey
) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _CLOCK_SKEW)
        .not_valid_after(now + _VALIDITY)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False
        )
    )


def _usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _alternative_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _pair(certificate: x509.Certificate, key: _SigningKey) -> KeyPair:
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return KeyPair(certificate.public_bytes(pem), private)
