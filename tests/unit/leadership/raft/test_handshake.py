"""TLS and the exchange of identities between two raft members on loopback."""

import asyncio
import ssl
from dataclasses import replace

import pytest

from services.host.ports import free_port
from services.leadership.consensus.messages import AppendEntries, Entry
from services.leadership.raft.config import Address, TlsFiles
from services.leadership.raft.credentials import load_credentials
from services.leadership.raft.errors import RaftConfigurationError
from tests.support.hosts.certificates import Authority
from tests.unit.leadership.raft.helpers import HOST, SECRET, Pair, Relay, make_peers

NEW_SECRET = "the secret after a rotation"
DECISION = AppendEntries(1, 1, 0, 0, (Entry(1, 1, b"a decision" * 10_000),), 0)
OTHER_SECRET = "another secret: set the same RaftSecret on all members"
SAME_FILES = "set RaftSSLCertFile, RaftSSLPrivateKeyFile and RaftSSLCAFile on all members, or on none"
KEY_SHARE, PRE_SHARED_KEY, SUPPORTED_VERSIONS = 51, 41, 43


@pytest.fixture
def authority(tmp_path):
    return Authority(tmp_path / "authority")


@pytest.fixture
def files(authority):
    return authority.files(HOST)


@pytest.fixture(params=["secret", "certificate", "both"])
def credentials(request, files):
    return {"secret": {}, "certificate": {"tls": files, "secret": None}, "both": {"tls": files}}[
        request.param
    ]


def relay_from_a_to_b(pair, *contexts):
    relay = Relay(pair.addresses["b"], *contexts)
    pair.configure("a", members={**pair.addresses, "b": relay.address})
    return relay


def server_hello_extensions(record):
    assert (record[0], record[5]) == (22, 2), "the reply begins with a TLS ServerHello"
    rest = record[: 5 + int.from_bytes(record[3:5])][44 + record[43] + 5 :]
    extensions = {}
    while rest:
        end = 4 + int.from_bytes(rest[2:4])
        extensions[int.from_bytes(rest[:2])], rest = bytes(rest[4:end]), rest[end:]
    return extensions


async def test_members_use_tls_1_3_with_forward_secrecy(tmp_path, credentials):
    pair = Pair(tmp_path, credentials, credentials)
    async with relay_from_a_to_b(pair) as relay, pair:
        await pair.exchange(DECISION)
    extensions = server_hello_extensions(relay.replies)
    assert extensions[SUPPORTED_VERSIONS] == b"\3\4"
    assert KEY_SHARE in extensions
    assert (PRE_SHARED_KEY in extensions) == ("tls" not in credentials)
    assert len(relay.requests) > 100_000
    assert b"a decision" not in relay.requests and SECRET.encode() not in relay.requests


@pytest.mark.parametrize("change", [lambda data: data * 2, lambda data: data[:-1] + bytes([data[-1] ^ 1])])
async def test_repeated_or_modified_data_ends_the_connection(tmp_path, credentials, change):
    pair = Pair(tmp_path, credentials, credentials)
    async with relay_from_a_to_b(pair) as relay, pair:
        await pair.exchange()
        relay.change = change
        await pair.until(lambda: not pair.b.can_receive_from("a"))


@pytest.mark.parametrize("secret", [None, SECRET])
async def test_a_secret_protects_the_traffic_from_a_proxy_that_has_a_valid_certificate(
    tmp_path, files, secret
):
    both = {"tls": files, "secret": secret}
    pair = Pair(tmp_path, both, both)
    stolen = load_credentials(pair.configs["a"])
    async with (
        relay_from_a_to_b(pair, (stolen.server.certificate, stolen.clients[0].certificate)) as relay,
        pair,
    ):
        await pair.exchange(DECISION)
    assert (b"a decision" in relay.requests) == (secret is None)


@pytest.mark.parametrize("has_certificates", [False, True])
@pytest.mark.parametrize(("of_a", "of_b"), [(NEW_SECRET, SECRET), (SECRET, None)])
async def test_both_sides_report_a_wrong_secret(tmp_path, files, has_certificates, of_a, of_b):
    tls = files if has_certificates else None
    async with Pair(tmp_path, {"secret": of_a, "tls": tls}, {"secret": of_b, "tls": tls}) as pair:
        await pair.refused(OTHER_SECRET, OTHER_SECRET)
        assert pair.a.has_secret_mismatch and pair.b.has_secret_mismatch


async def test_a_certificate_does_not_replace_a_configured_secret(tmp_path, files):
    async with Pair(tmp_path, {"secret": None, "tls": files}, {"tls": files}) as pair:
        await pair.refused("it requires a RaftSecret", "has no secret: set the same RaftSecret")


async def test_members_without_any_credentials_do_not_connect(tmp_path):
    async with Pair(tmp_path, {"secret": None}, {"secret": None}) as pair:
        await pair.refused(OTHER_SECRET, OTHER_SECRET)


@pytest.mark.parametrize("secret", [None, SECRET])
@pytest.mark.parametrize("owner", "ab")
async def test_both_sides_report_that_only_one_has_certificates(tmp_path, files, owner, secret):
    pair = Pair(tmp_path)
    pair.configure(owner, tls=files, secret=secret)
    lacks, has = f"but the peer does not: {SAME_FILES}", f"but this node does not: {SAME_FILES}"
    async with pair:
        await (pair.refused(lacks, has) if owner == "a" else pair.refused(has, lacks))
        assert not pair.a.has_secret_mismatch and not pair.b.has_secret_mismatch


@pytest.mark.parametrize("has_certificates", [False, True])
@pytest.mark.parametrize(("first", "second"), [(NEW_SECRET, SECRET), (SECRET, NEW_SECRET)])
async def test_either_secret_is_accepted_and_tried(tmp_path, files, has_certificates, first, second):
    tls = files if has_certificates else None
    async with Pair(tmp_path, {"tls": tls}, {"tls": tls, "secret": first, "second_secret": second}) as pair:
        await pair.exchange()


@pytest.mark.parametrize("other", [None, SECRET])
async def test_members_with_certificates_can_introduce_a_secret_as_the_second_one(tmp_path, files, other):
    changing = {"tls": files, "secret": None, "second_secret": SECRET}
    async with Pair(tmp_path, changing, {"tls": files, "secret": other}) as pair:
        await pair.exchange()


@pytest.mark.parametrize("secret", [None, SECRET])
async def test_a_certificate_must_name_its_member(tmp_path, authority, secret):
    of_a, of_b = ({"tls": authority.files(name), "secret": secret} for name in "zb")
    async with Pair(tmp_path, of_a, of_b) as pair:
        await pair.refused("the name in its certificate", "the certificate of a is issued for z")
        await pair.until(lambda: "the certificate of a is issued for z" in pair.b.members["a"].error)


@pytest.mark.parametrize("secret", [None, SECRET])
async def test_a_certificate_must_be_signed_by_the_authority(tmp_path, files, secret):
    foreign = replace(Authority(tmp_path / "foreign").files(HOST), authority=files.authority)
    async with Pair(tmp_path, {"tls": foreign, "secret": secret}, {"tls": files, "secret": secret}) as pair:
        await pair.refused("does not accept this node's certificate", "its certificate is not accepted")
        await pair.until(lambda: f"signed by the authority in {files.authority}" in pair.b.members["a"].error)
        await pair.until(lambda: "does not accept this node's certificate" in " ".join(pair.a.refused))


async def test_an_ordinary_tls_client_is_refused(tmp_path, credentials):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    pair = Pair(tmp_path, {"members": {"a": Address(HOST, free_port())}}, credentials)
    async with pair:
        with pytest.raises(OSError):
            reader, writer = await asyncio.open_connection(HOST, pair.addresses["b"].port, ssl=context)
            try:
                await asyncio.wait_for(reader.readexactly(1), 20)
            finally:
                writer.transport.abort()
        await pair.until(lambda: "is not a raft member" in " ".join(pair.b.refused))


async def test_a_member_that_the_peer_does_not_list_is_refused(tmp_path):
    pair = Pair(tmp_path)
    name = str(pair.addresses["a"])
    pair.configure("a", node_id=name, members={name: pair.addresses["a"], "b": pair.addresses["b"]})
    async with pair:
        await pair.until(
            lambda: "does not have this node in its RaftNodes: a, b" in pair.a.members["b"].error
        )
        await pair.until(lambda: f"{name} is not in the RaftNodes of this node" in " ".join(pair.b.refused))


async def test_members_with_different_member_lists_connect_and_exchange_the_lists(tmp_path):
    pair = Pair(tmp_path)
    for name, third in ("ac", "bd"):
        pair.configure(name, members={**pair.addresses, third: Address(HOST, free_port())})
    async with pair:
        await pair.exchange()
        assert pair.a.mismatched_member_lists == {"b": frozenset("abd")}
        assert pair.b.mismatched_member_lists == {"a": frozenset("abc")}


async def test_an_address_that_leads_to_another_member_is_noticed(tmp_path):
    pair = Pair(tmp_path)
    pair.configure("b", node_id="c", members={"a": pair.addresses["a"], "c": pair.addresses["b"]})
    async with pair:
        await pair.refused("does not accept this node's address", "an address is wrong")


async def test_an_oversized_frame_is_refused(tmp_path, capsys):
    async with Pair(tmp_path) as pair:
        await pair.exchange()
        pair.a.members["b"].send_frame(b"\0" * (2 * 1024 * 1024))
        await pair.until(lambda: "but at most" in capsys.readouterr().out)


async def test_unusable_tls_files_are_named_in_the_error(tmp_path):
    files = TlsFiles(tmp_path / "c", tmp_path / "k", tmp_path / "a")
    with pytest.raises(RaftConfigurationError, match=str(tmp_path / "c")):
        await make_peers(Pair(tmp_path, {"tls": files}).configs["a"], lambda *_: None).start()


def test_a_short_secret_is_refused(tmp_path):
    with pytest.raises(RaftConfigurationError, match="can be guessed"):
        Pair(tmp_path, {"secret": "short"})
