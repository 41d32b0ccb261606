"""Only a node with the secret can sign claims about a caller, and signed claims cannot be changed."""

from __future__ import annotations

import base64
import json
from dataclasses import asdict, fields, replace

import pytest

from services.config import Secret
from services.leadership.forwarding.challenges import LASTS_SECONDS, Challenges
from services.leadership.forwarding.signing import (
    Claims,
    InvalidSignatureError,
    name_digest,
    request_digest,
    sign,
    verify,
)
from tests.support.clock import FakeClock

SECRET = Secret("s" * 32)
CLAIMS = Claims(
    request=request_digest("GET", "/api/forget/a/1", b""),
    user="ann",
    peer="192.0.2.1",
    front="node-1",
    front_host="host-1",
    to="node-2",
    term=3,
    challenge="c",
)


def test_signed_claims_are_verified_and_returned_unchanged() -> None:
    assert verify([SECRET], sign(SECRET, CLAIMS)) == CLAIMS
    odd = replace(CLAIMS, user="Ünal \x00 'q' \ud800", term=2**70)
    assert verify([SECRET], sign(SECRET, odd)) == odd


def test_the_signed_payload_does_not_contain_the_secret() -> None:
    assert SECRET.reveal() not in base64.b64decode(sign(SECRET, CLAIMS).partition(".")[0], b"-_").decode()


def test_a_signature_made_with_another_secret_is_refused() -> None:
    with pytest.raises(InvalidSignatureError, match="does not match this setup's secret"):
        verify([SECRET], sign(Secret("t" * 32), CLAIMS))


@pytest.mark.parametrize("field", [field.name for field in fields(Claims)])
def test_every_claim_is_signed(field: str) -> None:
    mac = sign(SECRET, CLAIMS).partition(".")[2]
    claims = asdict(CLAIMS) | {field: 9 if field == "term" else "other"}
    changed = base64.urlsafe_b64encode(json.dumps(claims).encode()).decode()
    with pytest.raises(InvalidSignatureError, match="does not match this setup's secret"):
        verify([SECRET], f"{changed}.{mac}")


@pytest.mark.parametrize("header", ["", ".", "x", "a.b", "é.é", "AAAA.AAAA", "AAAA", "=.=" * 4000])
def test_a_malformed_header_is_refused(header: str) -> None:
    with pytest.raises(InvalidSignatureError):
        verify([SECRET], header)


@pytest.mark.parametrize(
    "claims",
    [
        [],
        {},
        asdict(CLAIMS) | {"more": "x"},
        asdict(CLAIMS) | {"user": None},
        asdict(CLAIMS) | {"term": True},
        asdict(CLAIMS) | {"term": "3"},
    ],
)
def test_claims_of_another_version_are_refused(claims: object) -> None:
    from services.leadership.forwarding import signing

    payload = json.dumps(claims).encode()
    header = f"{signing._b64encode(payload)}.{signing._b64encode(signing._mac(SECRET, payload))}"
    with pytest.raises(InvalidSignatureError, match="another version"):
        verify([SECRET], header)


def test_method_path_and_body_cannot_be_shifted_into_each_other() -> None:
    requests = [("GET", "/a", b"bc"), ("GET", "/ab", b"c"), ("GETA", "/", b"bc"), ("HEAD", "/a", b"bc")]
    assert len({request_digest(*request) for request in requests}) == len(requests)
    assert request_digest("get", "/a", b"") == request_digest("GET", "/a", b"")


def test_a_name_digest_distinguishes_nodes_without_revealing_their_names() -> None:
    assert name_digest("a") != name_digest("b")
    assert "node" not in name_digest("node")


# challenges


def test_a_challenge_can_be_redeemed_only_once() -> None:
    challenges = Challenges(FakeClock())
    first, second = challenges.issue(), challenges.issue()
    assert first != second
    assert challenges.redeem(second)
    assert challenges.redeem(first)
    assert not challenges.redeem(first)
    assert not challenges.redeem(second)


def test_a_challenge_expires_and_is_forgotten_only_then() -> None:
    clock = FakeClock()
    challenges = Challenges(clock)
    early, late = challenges.issue(), challenges.issue()
    assert challenges.redeem(early)
    clock.now += LASTS_SECONDS
    assert not challenges.redeem(early), "it is still remembered"
    clock.now += 0.1
    assert not challenges.redeem(early)
    assert not challenges.redeem(late), "too late"
    assert challenges.redeem(challenges.issue())
    assert len(challenges._used) == 1, "expired challenges are dropped"


@pytest.mark.parametrize("text", ["", "1-2-3", "x" * 10_000, "100000-" + "0" * 32 + "-" + "0" * 64])
def test_a_challenge_that_was_never_issued_is_refused(text: str) -> None:
    assert not Challenges(FakeClock()).redeem(text)


def test_a_challenge_from_another_process_is_refused() -> None:
    clock = FakeClock()
    assert not Challenges(clock).redeem(Challenges(clock).issue())
