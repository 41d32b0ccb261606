import pytest

from services.sandbox.binaries import find_mariadbd, find_mysqld
from tests.integration.rewind.lone_server import lone_server

_OLDER = [pytest.param(version, marks=pytest.mark.long) for version in ("5.7", "8.0", "8.4")]


@pytest.fixture(scope="module", params=["mysql", "mariadb", *_OLDER])
def any_binary(request):
    """Provide each server version in turn."""
    if request.param == "mariadb":
        return find_mariadbd()
    return find_mysqld() if request.param == "mysql" else find_mysqld(request.param)


@pytest.fixture(scope="module")
def lone(any_binary):
    with lone_server(any_binary) as server:
        yield server
