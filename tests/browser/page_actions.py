"""Find a server on the web page, and confirm a dialog."""

from __future__ import annotations

from playwright.sync_api import Locator, Page

from services.sandbox.server import MySQLServer

CONFIRM_DELAY_MS = 300
"""The page accepts no confirmation until the user has had time to see the plan."""


def card(page: Page, server: MySQLServer) -> Locator:
    return page.locator(f'.card[data-id="{server.key}"]')


def confirm(page: Page, verb: str) -> None:
    page.get_by_role("dialog").get_by_role("button", name=verb, exact=True).hover()
    page.wait_for_timeout(CONFIRM_DELAY_MS)
    page.get_by_role("dialog").get_by_role("button", name=verb, exact=True).click()
