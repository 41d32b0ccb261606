"""Which certificate authorities the context for server connections loads."""

import pytest

from services.host import tls_files
from services.mysql.login import TlsFiles, tls_context
from tests.support.hosts.certificates import Authority


@pytest.mark.parametrize(
    ("files", "is_loaded"),
    [
        (TlsFiles(), False),
        (TlsFiles(verify=False, verifies_name=True), False),
        (TlsFiles(verifies_name=True), True),
    ],
)
def test_the_systems_authorities_are_loaded_only_to_verify_a_server(tmp_path, monkeypatch, files, is_loaded):
    monkeypatch.setenv("SSL_CERT_FILE", str(Authority(tmp_path).file))
    monkeypatch.setattr(tls_files, "_contexts", {})
    assert bool(tls_context(files).get_ca_certs()) is is_loaded
