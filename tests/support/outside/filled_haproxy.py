"""HAProxy with the output of ``orchestray template haproxy --cluster``, moved to free loopback ports."""

import re
from collections import defaultdict
from contextlib import contextmanager

from services.host.ports import free_port
from services.planning.setup.proxy_account import create_check_user, uses_sha2_check
from tests.support.nodes.node import orchestray
from tests.support.outside.documented_haproxy import HAProxyProcess


def agent_settings():
    return {
        "ClusterNameToAlias": {".": "shop"},
        "HAProxyAgentAddress": f"127.0.0.1:{free_port()}",
        "HAProxyAgentAllowedNetworks": ["127.0.0.1"],
    }


def create_check_account(cluster):
    master = cluster.master()
    master.execute(
        str(create_check_user("127.0.0.1", uses_sha2=uses_sha2_check([master.variable("version")])))
    )
    cluster.synchronise()


class LocalHAProxy(HAProxyProcess):
    """``ports`` maps each port of the configuration to the one that is used."""

    def __init__(self, folder, text, flags=()):
        self.ports = ports = defaultdict(free_port)
        own = r"(?<=bind :)\d+|(?<=127.0.0.1:)330[358]\b|(?<=agent-port )3308"
        text = text.replace("iif(3303,1)", f"iif({ports[3303]},{ports[1]})")
        text = re.sub(own, lambda port: str(ports[int(port[0])]), text).replace("bind :", "bind 127.0.0.1:")
        super().__init__(folder, f"haproxy-{ports[3306]}", text, ports[3306], flags)


@contextmanager
def filled_haproxy(url, folder):
    printed = orchestray("template", "haproxy", "--cluster", "shop", "-U", url)
    assert (printed.returncode, printed.stderr) == (0, "")
    proxy = LocalHAProxy(folder, printed.stdout)
    try:
        yield proxy
    finally:
        proxy.stop()
