"""The documentation lists the keys as the code declares them, and the declared effects are true."""

from __future__ import annotations

import re

from services.config import KEYS
from tests.support.paths import ROOT
from tests.unit.config.docs_table import BEGIN, END, PAGE, page_with, tables

CONFIG = ROOT / "services" / "config"
DECLARING_FILES = {*CONFIG.glob("*_keys.py"), CONFIG / "without_effect.py", CONFIG / "rules.py"}
FORMER_NAMES = {
    "DetachLostSlavesAfterMasterFailover",
    "MasterFailoverDetachSlaveMasterHost",
    "RecoveryPeriodBlockMinutes",
    "SlaveLagQuery",
}
"""services.config.rules copies the values of these keys to the keys that replaced them."""
ONLY_IN_METRICS = {"InstanceWriteBufferSize", "InstanceFlushIntervalMilliseconds"}
"""These keys have no effect, but the API's metrics report their values."""
COMPOSED_NAMES = {
    f"{store}SSL{file}File" for store in ("Consul", "Etcd") for file in ("CA", "Cert", "PrivateKey")
}
"""services.policies.integrations builds the names of these keys at run time."""


def test_the_documented_key_tables_are_up_to_date() -> None:
    page = PAGE.read_text(encoding="utf-8")
    assert BEGIN in page
    assert END in page
    assert page == page_with(tables()), "write it again: python -m tests.unit.config.docs_table"


def test_each_key_has_a_group_and_a_meaning_or_no_effect() -> None:
    for key in KEYS.values():
        assert key.group
        assert key.meaning or key.never, key.name


def _keys_used_in_code() -> set[str]:
    """Return the keys that the code uses, as an attribute or a string, outside their declaration."""
    sources = (
        file.read_text(encoding="utf-8")
        for folder in ("actors", "api", "services")
        for file in (ROOT / folder).rglob("*.py")
        if file not in DECLARING_FILES
    )
    return {name for source in sources for name in re.findall(r"(?:\.|[\"'])([A-Z][A-Za-z0-9]+)\b", source)}


def test_a_key_is_documented_as_having_no_effect_exactly_if_it_is_unused() -> None:
    read = (_keys_used_in_code() | FORMER_NAMES | COMPOSED_NAMES) - ONLY_IN_METRICS
    effective = {key.name for key in KEYS.values() if not key.never}
    assert effective - read == set(), "documented with an effect, but nothing reads them"
    assert (set(KEYS) - effective) & read == set(), "documented without effect, but something reads them"
