"""Unit tests start no database server, so that ``scripts/test --quick`` needs none."""

import pytest


@pytest.fixture(scope="session")
def mysqld():
    pytest.fail("a test that needs a server belongs in tests/integration, tests/store or tests/election")


@pytest.fixture(scope="session")
def mariadbd(mysqld):
    """As ``mysqld``."""
