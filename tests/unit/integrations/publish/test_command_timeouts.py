"""A timeout in a hook's own command line is respected, so that the hook is not killed halfway."""

from __future__ import annotations

import pytest

from services.integrations.publish.hook_commands import HookKind, HookPolicy, command_timeout_seconds

PERCONA = (
    "echo 'PreFailoverProcesses:' && /opt/percona/orc-handler failover -source {failedHost} "
    "-failure-type '{failureType}' -command '{command}' -uid {recoveryUID} -timeout 1h0m0s -on-timeout Abort"
)
"""The hook that Percona's operator for MySQL configures."""


@pytest.mark.parametrize(
    ("command", "seconds"),
    [
        (PERCONA, 3600),
        ("fetch --timeout=90s", 90),
        ("kubectl wait --timeout '1m30s' pod/x", 90),
        ("timeout 600 fetch {failedHost}", 600),
        ("timeout -k 10 --foreground 5m fetch; timeout 1h apply", 3900),
        ("fetch --timeout 5000", 0),  # the unit is unknown
        ("fetch --connect-timeout 1h", 0),
        ("bash -c 'timeout 600 fetch'", 600),
        ("curl -m 5 http://x/timeout", 0),
        ("", 0),
    ],
)
def test_the_timeout_is_parsed_from_the_command(command: str, seconds: float) -> None:
    assert command_timeout_seconds(command) == seconds


def test_a_pre_failover_hook_gets_its_own_timeout_unless_one_is_configured() -> None:
    """Percona's hook waits five minutes longer than its timeout."""
    before, after = HookKind.PRE_FAILOVER, HookKind.POST_FAILOVER
    policy = HookPolicy(commands={})
    assert policy.timeout_for(before, PERCONA) >= 3600 + 300
    assert policy.timeout_for(before, "notify --timeout 5s") == 605
    assert policy.timeout_for(before, "notify") == policy.timeout_for(after, PERCONA) == 60
    limited = HookPolicy(commands={}, seconds=30, pre_failover_seconds=900)
    assert limited.timeout_for(before, PERCONA) == limited.timeout_for(before, "notify") == 900
    assert limited.timeout_for(after, "notify") == 30
