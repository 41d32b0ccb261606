"""Delivers webhooks in the background, in order for each receiver, with bounded queues and retries.

A URL may contain a secret, as Slack's URLs do, so log and error messages include only its host.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
import urllib.request
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from email.utils import parsedate_to_datetime
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from services.integrations.publish.webhook_messages import (
    FORMS,
    Message,
    ReadersChange,
    encode_body,
    payload_for,
    signed_headers,
)

if TYPE_CHECKING:
    import aiohttp


_WAITING_MAX = 200
_TRY_SECONDS = 10.0
_PAUSES = (1.0, 2.0, 5.0, 10.0, 30.0, 60.0)
"""The delays between attempts, in seconds. The last delay is repeated."""
_REPLY_BYTES = 300
_RETRYABLE_STATUSES = frozenset({408, 425, 429})
"""The HTTP status codes below 500 that are worth retrying."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WebhookPolicy:
    """The webhook settings. ``addresses`` has the same keys as `FORMS`."""

    addresses: Mapping[str, str] = field(default_factory=dict, repr=False)
    secret: str = field(default="", repr=False)
    pagerduty_key: str = field(default="", repr=False)
    retry_seconds: float = 600.0

    def address_of(self, name: str) -> str:
        if name == "PagerDutyURL" and not self.pagerduty_key:
            return ""
        return self.addresses.get(name, "")

    @property
    def is_used(self) -> bool:
        return any(map(self.address_of, FORMS))


class Webhooks:
    """Sends webhooks from one event loop, reading ``policy`` per message and reporting dropped messages."""

    def __init__(self, policy: Callable[[], WebhookPolicy], report: Callable[[str], None]) -> None:
        self._policy = policy
        self._report = report
        self._waiting: dict[str, deque[Message]] = {}
        self._sending: dict[str, asyncio.Task[None]] = {}

    def send(self, incident: Message) -> None:
        """Queue the incident for all receivers, and return immediately."""
        for name in ["WebhookURL"] if isinstance(incident, ReadersChange) else FORMS:
            if not self._policy().address_of(name):
                continue
            waiting = self._waiting.setdefault(name, deque())
            if len(waiting) >= _WAITING_MAX:
                self._report(f"{name}: not sent, {_WAITING_MAX} messages are already queued: {incident.text}")
                continue
            waiting.append(incident)
            if name not in self._sending:
                self._sending[name] = asyncio.ensure_future(self._send_all(name, waiting))

    @property
    def has_room(self) -> bool:
        return all(len(waiting) < _WAITING_MAX for waiting in self._waiting.values())

    async def _send_all(self, name: str, waiting: deque[Message]) -> None:
        try:
            while waiting:
                await self._deliver(name, waiting.popleft())
        finally:
            del self._sending[name]

    async def _deliver(self, name: str, incident: Message) -> None:
        began, tries = time.monotonic(), 0
        while True:
            policy = self._policy()  # picks up a URL that was corrected since the last attempt
            address = policy.address_of(name)
            message = payload_for(name, incident, policy.pagerduty_key)
            if message is None or not address:
                return
            failure, retry_after = await _post(address, incident.id, encode_body(message), policy)
            if not failure:
                return
            pause = max(retry_after, _PAUSES[min(tries, len(_PAUSES) - 1)])
            tries += 1
            if time.monotonic() + pause - began > policy.retry_seconds:
                times = f"{tries} attempts" if tries > 1 else "1 attempt"
                self._report(f"{name}: not delivered after {times}: {failure}: {incident.text}")
                return
            await asyncio.sleep(pause)

    async def stop(self) -> None:
        """Cancel all deliveries and discard the queued messages."""
        tasks = list(self._sending.values())
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks, timeout=2.0)


async def _post(address: str, message_id: str, body: bytes, policy: WebhookPolicy) -> tuple[str, float]:
    """Post a message. Return the error ("" on success) and the retry delay (infinite for a fatal error)."""
    import aiohttp

    from services.host.http_connector import http_connector

    host = _host_of(address)
    if not host:
        return "the address is not an http:// or https:// URL", math.inf
    headers = {"content-type": "application/json", "user-agent": "orchestray"}
    headers |= signed_headers(message_id, int(time.time()), body, policy.secret)
    limit = aiohttp.ClientTimeout(total=_TRY_SECONDS)
    try:
        async with (
            aiohttp.ClientSession(connector=http_connector("webhooks"), timeout=limit) as session,
            session.post(
                address, data=body, headers=headers, allow_redirects=False, proxy=_proxy_for(address)
            ) as response,
        ):
            if 200 <= response.status < 300:
                return "", 0.0
            excerpt = await _read_excerpt(response)
            may_succeed = response.status >= 500 or response.status in _RETRYABLE_STATUSES
            pause = _retry_after(response.headers.get("Retry-After", "")) if may_succeed else math.inf
            return f"{host} returned HTTP {response.status}{f' ({excerpt})' if excerpt else ''}", pause
    except TimeoutError:
        return f"{host} did not respond within {_TRY_SECONDS:g} s", 0.0
    except aiohttp.ClientConnectorError as error:
        return f"{host} is unreachable: {error.os_error.strerror or type(error).__name__}", 0.0
    except (aiohttp.ClientError, OSError, ValueError) as error:
        return f"{host}: {type(error).__name__}", 0.0  # the error text may contain the URL


def _proxy_for(address: str) -> str | None:
    """Return the proxy for an HTTPS URL according to ``HTTPS_PROXY`` and ``NO_PROXY``, or None."""
    parts, proxies = urlsplit(address), urllib.request.getproxies_environment()
    if (
        parts.scheme != "https"
        or "https" not in proxies
        or urllib.request.proxy_bypass(parts.netloc.rpartition("@")[2])
    ):
        return None
    return proxies["https"] if "://" in proxies["https"] else f"http://{proxies['https']}"


def _retry_after(header: str) -> float:
    """Convert a Retry-After header, which holds either seconds or a date, to a delay in seconds."""
    with contextlib.suppress(ValueError, OverflowError):
        return (
            float(header)
            if header.strip().isdigit()
            else parsedate_to_datetime(header).timestamp() - time.time()
        )
    return 0.0


def _host_of(address: str) -> str:
    with contextlib.suppress(ValueError):
        parts = urlsplit(address)
        if parts.scheme in ("http", "https") and parts.hostname:
            return parts.hostname
    return ""


async def _read_excerpt(response: aiohttp.ClientResponse) -> str:
    with contextlib.suppress(Exception):
        text = (await response.content.read(_REPLY_BYTES)).decode(errors="replace")
        return " ".join(text.split())
    return ""
