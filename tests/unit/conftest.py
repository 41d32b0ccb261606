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
)  # fmt: skip
"""These files start applications or wait in real time, so ``--quick`` skips them."""


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    slow = {path for pattern in _SLOW for path in Path(__file__).parent.glob(pattern)}
    for item in items:
        if item.path in slow:
            item.add_marker(pytest.mark.slow)
