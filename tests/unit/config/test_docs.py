"""The documentation lists the keys as the code declares them, and the declared effects are true."""

from __future__ import annotations

import re

from services.config import KEYS
from tests.support.paths import ROOT
from tests.unit.config.docs_table import BEGIN, END, PAGE, page_with, tables

CONFIG = ROOT / "services" / "config"
ABOUT_KEYS = {*CONFIG.glob("*_keys.py"), CONFIG / "without_effect.py", CONFIG / "rules.py"}
FORMER_NAMES = {
    "DetachLostSlavesAfterMasterFailover",
    "MasterFailoverDetachSlaveMasterHost",
    "RecoveryPeriodBlockMinutes",
    "SlaveLagQuery",
}
"""services.config.rules gives their values to the keys that replaced them."""
SHOWN = {"InstanceWriteBufferSize", "InstanceFlushIntervalMilliseconds"}
"""Without effect, but metrics of the API repeat them."""
BY_PATTERN = {
    f"{store}SSL{file}File" for store in ("Consul", "Etcd") for file in ("CA", "Cert", "PrivateKey")
}
"""services.policies.integrations composes their names."""


def test_the_page_has_the_tables_of_the_code() -> None:
    page = PAGE.read_text(encoding="utf-8")
    assert BEGIN in page
    assert END in page
    assert page == page_with(tables()), "write it again: python -m tests.unit.config.docs_table"


def test_each_key_has_a_group_and_a_meaning_or_no_effect() -> None:
    for key in KEYS.values():
        assert key.group
        assert key.meaning or key.never, key.name


def _read_keys() -> set[str]:
    """Keys that the code uses as an attribute of settings or by name, beyond their own declaration."""
    sources = (
        file.read_text(encoding="utf-8")
        for folder in ("actors", "api", "services")
        for file in (ROOT / folder).rglob("*.py")
        if file not in ABOUT_KEYS
    )
    return {name for source in sources for name in re.findall(r"(?:\.|[\"'])([A-Z][A-Za-z0-9]+)\b", source)}


def test_exactly_the_keys_that_nothing_reads_are_without_effect() -> None:
    read = (_read_keys() | FORMER_NAMES | BY_PATTERN) - SHOWN
    effective = {key.name for key in KEYS.values() if not key.never}
    assert effective - read == set(), "documented with an effect, but nothing reads them"
    assert (set(KEYS) - effective) & read == set(), "documented without effect, but something reads them"
