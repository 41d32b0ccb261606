"""Unit tests start no database server, so that ``scripts/test --quick`` needs none."""

from pathlib import Path

import pytest


@pytest.fixture(scope="session")
def mysqld():
    pytest.fail("a test that needs a server belongs in tests/integration, tests/store or tests/election")


@pytest.fixture(scope="session")
def mariadbd(mysqld):
    """Fail like the ``mysqld`` fixture, because unit tests may not start a server."""


_SLOW = (
    "api/test_app*.py", "api/test_client*.py", "api/test_forwarding.py", "api/test_openapi.py",
    "api/test_page*.py",
    "api/test_prometheus.py", "actors/test_node_in_process.py", "integrations/publish/test_hook_commands.py",
    "leadership/raft/test_*.py",
    "leadership/replicated_store/test_*.py", "planning/test_properties.py", "test_advised_commands.py",
    "actors/test_pushes.py", "analysis/test_orchestrator_conditions.py", "api/test_help.py",
    "api/test_show.py", "api/test_stream.py", "api/test_wire_text.py",
    "integrations/proxies/test_proxysql.py", "monitoring/test_costs.py", "trials/test_*.py",
)  # fmt: skip
"""These files start applications, wait in real time or search many cases, so ``--quick`` skips them."""


_SLOW_FILES = {path for pattern in _SLOW for path in Path(__file__).parent.glob(pattern)}


def pytest_ignore_collect(collection_path, config):
    """Spare ``--quick`` the import of files whose tests it would deselect."""
    return (
        True
        if collection_path in _SLOW_FILES and config.getoption("markexpr").endswith("and not slow")
        else None
    )


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    for item in items:
        if item.path in _SLOW_FILES:
            item.add_marker(pytest.mark.slow)
