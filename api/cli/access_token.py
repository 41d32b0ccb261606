"""``orchestray access-token``: a token for one login. Who can read a node's secrets may make one."""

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

__all__ = ["cookie_header", "run"]


def run(words: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="orchestray access-token", description="Print a token for /web/access-token?publicToken=…"
    )
    parser.add_argument("--config", metavar="FILE", help="configuration of a node on this host")
    parser.add_argument("-o", "--owner", type=_owner, help="name in the audit (default: your account's)")
    given = parser.parse_args(words)
    try:
        settings = load([Path(given.config)] if given.config else None).settings
        public = new_token(_key(settings), given.owner or getpass.getuser(), time.time())
    except ConfigurationError as error:
        print(f"orchestray: {error}", file=sys.stderr)
        return 1
    print(public)
    if sys.stdout.isatty():
        url = settings.HTTPAdvertise + settings.URLPrefix if settings.HTTPAdvertise else settings.own_url
        print(
            f"open within {settings.AccessTokenUseExpirySeconds} s:",
            f"{url}/web/access-token?publicToken={public}",
        )
    return 0


def cookie_header(settings: Settings) -> str:
    """For commands that have the configuration, and so need no login. Raises ConfigurationError."""
    key = _key(settings)
    return f"Cookie: {COOKIE}={cookie_for(key, new_token(key, getpass.getuser(), time.time()))}"


def _owner(text: str) -> str:
    if not text.isprintable() or len(text.encode()) > OWNER_BYTES_MAX:
        raise argparse.ArgumentTypeError(f"give one line of {OWNER_BYTES_MAX} bytes at most")
    return text


def _key(settings: Settings) -> Secret:
    if settings.AuthenticationMethod != "token":
        raise ConfigurationError(
            ['AuthenticationMethod: is not "token"; name the node\'s file with --config']
        )
    try:
        key = settings.RaftSecret if settings.RaftEnabled else asyncio.run(_stored_key(settings))
    except StoreError as error:
        raise ConfigurationError([f"the secret that signs tokens is in the store: {error}"]) from None
    if not key:
        mend = "set RaftSecret" if settings.RaftEnabled else "start the node first"
        raise ConfigurationError([f"there is no secret to sign tokens with: {mend}"])
    return key


async def _stored_key(settings: Settings) -> Secret:
    store = await Store.open(backend_of(settings), read_only=True)
    try:
        return Secret(await store.nodes.secret())
    finally:
        await store.close()
