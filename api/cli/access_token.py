"""``orchestray access-token``: creates a single-use login token. It needs access to the node's secrets."""

from __future__ import annotations

import argparse
import asyncio
import getpass
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from api.access_tokens import COOKIE, OWNER_BYTES_MAX, cookie_for, new_token
from services.config import ConfigurationError, Secret, Settings, load
from services.store.backend import backend_of
from services.store.errors import StoreError
from services.store.store import Store


def run(words: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="orchestray access-token", description="Print a token for /web/access-token?publicToken=…"
    )
    parser.add_argument("--config", metavar="FILE", help="configuration of a node on this host")
    parser.add_argument(
        "-o", "--owner", type=_parse_owner, help="name for the audit log (default: your user name)"
    )
    args = parser.parse_args(words)
    try:
        settings = load([Path(args.config)] if args.config else None).settings
        public = new_token(_signing_key(settings), args.owner or getpass.getuser(), time.time())
    except ConfigurationError as error:
        print(f"orchestray: {error}", file=sys.stderr)
        return 1
    print(public)
    if sys.stdout.isatty():
        url = settings.HTTPAdvertise + settings.URLPrefix if settings.HTTPAdvertise else settings.own_url
        print(
            f"open this URL within {settings.AccessTokenUseExpirySeconds} s:",
            f"{url}/web/access-token?publicToken={public}",
        )
    return 0


def cookie_header(settings: Settings) -> str:
    """Return a login cookie header, signed with the node's own secret. Raises ConfigurationError."""
    key = _signing_key(settings)
    return f"Cookie: {COOKIE}={cookie_for(key, new_token(key, getpass.getuser(), time.time()))}"


def _parse_owner(text: str) -> str:
    if not text.isprintable() or len(text.encode()) > OWNER_BYTES_MAX:
        raise argparse.ArgumentTypeError(f"must be a single line of at most {OWNER_BYTES_MAX} bytes")
    return text


def _signing_key(settings: Settings) -> Secret:
    if settings.AuthenticationMethod != "token":
        raise ConfigurationError(
            ['AuthenticationMethod: is not "token"; pass the node\'s configuration file with --config']
        )
    try:
        key = settings.RaftSecret if settings.RaftEnabled else asyncio.run(_read_stored_key(settings))
    except StoreError as error:
        raise ConfigurationError([f"cannot read the token signing secret from the store: {error}"]) from None
    if not key:
        advice = "set RaftSecret" if settings.RaftEnabled else "start the node first"
        raise ConfigurationError([f"there is no secret to sign tokens with: {advice}"])
    return key


async def _read_stored_key(settings: Settings) -> Secret:
    store = await Store.open(backend_of(settings), read_only=True)
    try:
        return Secret(await store.nodes.secret())
    finally:
        await store.close()
