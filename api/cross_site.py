"""Keeps other web sites from making a DBA's browser request a change.

As in orchestrator, change routes accept ``GET``, which any web page can make a browser send. So a browser
must indicate that the request came from orchestray's own pages, or was typed in by the user.
"""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import urlsplit

PAGE_HEADER = "x-orchestray"
"""The header required in every POST. Other sites need CORS approval to send it, which is never given."""


def why_cross_site(headers: Mapping[str, str], *, is_post: bool) -> str:
    """Return an error message if the request could be a cross-site request forgery, or "" otherwise."""
    if is_post and PAGE_HEADER not in headers:
        return _cross_site_message("a POST without the header X-Orchestray")
    site = headers.get("sec-fetch-site")
    if site is not None:
        return "" if site in ("same-origin", "none") else _cross_site_message(f"Sec-Fetch-Site: {site}")
    own_hosts = {headers[name].lower() for name in ("host", "x-forwarded-host") if name in headers}
    for name in ("origin", "referer"):
        if name in headers:
            origin = _url_authority(headers[name])
            return "" if origin in own_hosts else _cross_site_message(f"{name.title()}: {origin or 'null'}")
    if headers.get("user-agent", "").startswith("Mozilla/"):
        # Over plain HTTP, browsers omit Sec-Fetch-Site, and a page can suppress the referrer.
        return _cross_site_message("a browser request without Origin and Referer")
    return ""


def _cross_site_message(evidence: str) -> str:
    return (
        f"Unauthorized: this request may come from another web site ({evidence}); "
        "use orchestray's web UI or the command line"
    )


def _url_authority(url: str) -> str:
    try:
        return urlsplit(url).netloc.rpartition("@")[2].lower()
    except ValueError:
        return ""
