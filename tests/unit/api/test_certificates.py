"""``orchestray certificates``, judged by real handshakes."""

import ssl
import stat

import pytest

from api.cli.main import main


def shake_hands(folder, name):
    """Verify in both directions, with Python's strict defaults."""
    client = ssl.create_default_context(cafile=folder / "ca.pem")
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=folder / "ca.pem")
    server.verify_mode = ssl.CERT_REQUIRED
    for context in (client, server):
        context.load_cert_chain(folder / "node.pem", folder / "node.key")
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = client.wrap_bio(down, up, server_hostname=name), server.wrap_bio(up, down, server_side=True)
    for end in ends:
        with pytest.raises(ssl.SSLWantReadError):
            end.do_handshake()
    for end in ends:
        end.do_handshake()


def test_the_certificate_names_the_hosts_and_a_second_run_keeps_the_ca(tmp_path):
    folder = tmp_path / "new"
    assert main(["certificates", str(folder), "orc-1.example.com", "10.0.0.12"]) == 0
    for name in ("orc-1.example.com", "10.0.0.12", "localhost", "127.0.0.1"):
        shake_hands(folder, name)
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(folder, "orc-3")
    assert not any((folder / name).stat().st_mode & stat.S_IRWXO for name in ("ca.key", "node.key"))

    authority = (folder / "ca.pem").read_bytes()
    assert main(["certificates", str(folder), "orc-3"]) == 0
    shake_hands(folder, "orc-3")
    assert (folder / "ca.pem").read_bytes() == authority


def test_a_ca_without_its_key_is_left_alone(tmp_path, capsys):
    (tmp_path / "ca.pem").write_text("the company's")
    assert main(["certificates", str(tmp_path), "orc-1"]) == 1
    assert "ca.key" in capsys.readouterr().err
    assert [file.name for file in tmp_path.iterdir()] == ["ca.pem"]
