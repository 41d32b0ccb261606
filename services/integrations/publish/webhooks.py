"""Sends the messages of webhooks, each receiver for itself, in order, and again if it fails: bounded in all.

Nothing waits for it. An address may hold a secret, as Slack's do, so no text names more of it than the host.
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

from services.integrations.publish.webhook_messages import FORMS, Incident, body_of, signed_headers

if TYPE_CHECKING:
    import aiohttp

__all__ = ["WebhookPolicy", "Webhooks"]

_WAITING_MAX = 200
_TRY_SECONDS = 10.0
_PAUSES = (1.0, 2.0, 5.0, 10.0, 30.0, 60.0)
"""Between tries; the last one repeats."""
_REPLY_BYTES = 300
_AGAIN = frozenset({408, 425, 429})
"""Statuses below 500 after which another try may succeed."""

Report = Callable[[str], None]


@dataclass(frozen=True, slots=True, kw_only=True)
class WebhookPolicy:
    """``addresses`` are by key of `FORMS`."""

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
    """Belongs to one event loop. ``policy`` is called for each message; ``report`` gets what was given up."""

    def __init__(self, policy: Callable[[], WebhookPolicy], report: Report) -> None:
        self._policy = policy
        self._report = report
        self._waiting: dict[str, deque[Incident]] = {}
        self._sending: dict[str, asyncio.Task[None]] = {}

    def send(self, incident: Incident) -> None:
        """To all receivers. Returns at once."""
        for name in FORMS:
            if not self._policy().address_of(name):
                continue
            waiting = self._waiting.setdefault(name, deque())
            if len(waiting) >= _WAITING_MAX:
                self._report(f"{name}: not sent, because {_WAITING_MAX} others wait: {incident.text}")
                continue
            waiting.append(incident)
            if name not in self._sending:
                self._sending[name] = asyncio.ensure_future(self._send_all(name, waiting))

    async def _send_all(self, name: str, waiting: deque[Incident]) -> None:
        try:
            while waiting:
                await self._deliver(name, waiting.popleft())
        finally:
            del self._sending[name]

    async def _deliver(self, name: str, incident: Incident) -> None:
        began, tries = time.monotonic(), 0
        while True:
            policy = self._policy()  # an address that was corrected meanwhile counts
            message = FORMS[name](incident, policy.pagerduty_key)
            if message is None or not policy.address_of(name):
                return
            failure, retry_after = await _post(policy.address_of(name), incident.id, body_of(message), policy)
            if not failure:
                return
            pause = max(retry_after, _PAUSES[min(tries, len(_PAUSES) - 1)])
            tries += 1
            if time.monotonic() + pause - began > policy.retry_seconds:
                times = f"{tries} tries" if tries > 1 else "one try"
                self._report(f"{name}: not delivered after {times}: {failure}: {incident.text}")
                return
            await asyncio.sleep(pause)

    async def stop(self) -> None:
        """What waits is not sent."""
        tasks = list(self._sending.values())
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks, timeout=2.0)


async def _post(address: str, message_id: str, body: bytes, policy: WebhookPolicy) -> tuple[str, float]:
    """Why it failed, "" if it did not; and the seconds until another try, infinite if none can succeed."""
    import aiohttp

    from services.host.http_connector import http_connector

    host = _host_of(address)
    if not host:
        return "the address is no http:// or https:// URL", math.inf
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
            said = await _said(response)
            may_succeed = response.status >= 500 or response.status in _AGAIN
            pause = _retry_after(response.headers.get("Retry-After", "")) if may_succeed else math.inf
            return f"{host} answered {response.status}{f' ({said})' if said else ''}", pause
    except asyncio.TimeoutError:
        return f"{host} did not respond within {_TRY_SECONDS:g} s", 0.0
    except aiohttp.ClientConnectorError as error:
        return f"{host} is not reached: {error.os_error.strerror or type(error).__name__}", 0.0
    except (aiohttp.ClientError, OSError, ValueError) as error:
        return f"{host}: {type(error).__name__}", 0.0  # its text may have the address


def _proxy_for(address: str) -> str | None:
    """By ``HTTPS_PROXY`` and ``NO_PROXY``, for an https address."""
    parts, proxies = urlsplit(address), urllib.request.getproxies_environment()
    if (
        parts.scheme != "https"
        or "https" not in proxies
        or urllib.request.proxy_bypass(parts.netloc.rpartition("@")[2])
    ):
        return None
    return proxies["https"] if "://" in proxies["https"] else f"http://{proxies['https']}"


def _retry_after(header: str) -> float:
    """It has seconds, or a date."""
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


async def _said(response: aiohttp.ClientResponse) -> str:
    with contextlib.suppress(Exception):
        text = (await response.content.read(_REPLY_BYTES)).decode(errors="replace")
        return " ".join(text.split())
    return ""
