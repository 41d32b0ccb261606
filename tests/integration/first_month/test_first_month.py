"""Takes bare hosts to the recommended layout with the manual's commands, and through a first month."""

import pytest

from tests.integration.deployment.containers import docker_host, remove_containers
from tests.integration.deployment.packages import build_package
from tests.integration.first_month.month import Month
from tests.integration.first_month.site import Site

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.timeout(3600)]


@pytest.fixture(scope="module")
def packages(tmp_path_factory):
    folder = tmp_path_factory.mktemp("packages")
    folder.chmod(0o755)
    build_package("deb", folder)
    with docker_host():
        yield folder


@pytest.mark.parametrize("flavour", ["mariadb", "mysql"])
def test_a_site_reaches_production_in_five_commands_and_loses_no_edit_in_its_first_month(flavour, packages):
    month = Month(Site(flavour, packages))
    try:
        month.begin()
        month.reach_production()
        month.repeat_setup()
        month.cut_power()
        month.cut_off_the_proxy()
        month.patch()
        month.add_server()
        month.add_cluster()
        month.replace_server_of_pair()
        month.refuse_harm_to_the_proxy()
        month.rotate_passwords()
        month.replace_node()
        month.replace_authority()
    finally:
        remove_containers()
