"""A proxy that the agent does not answer is reported while it keeps asking."""

from services.node.refused_proxies import RefusedProxies


def test_only_a_host_that_keeps_asking_is_reported():
    refused = RefusedProxies()
    refused.note("192.0.2.9", 0.0)
    for now in range(5):
        refused.note("192.0.2.7", now)
    (warning,) = refused.warnings(5.0)
    assert "192.0.2.7" in warning and "192.0.2.9" not in warning and "HAProxyAgentAllowedNetworks" in warning
    assert not list(refused.warnings(15.0))
