"""How long a hook may take by its own words, so that it is not ended in the midst of its work."""

from __future__ import annotations

import pytest

from services.integrations.publish.hooks import HookKind, HookPolicy, command_timeout_seconds

PERCONA = (
    "echo 'PreFailoverProcesses:' && /opt/percona/orc-handler failover -source {failedHost} "
    "-failure-type '{failureType}' -command '{command}' -uid {recoveryUID} -timeout 1h0m0s -on-timeout Abort"
)
"""As Percona's operator for MySQL writes it."""


@pytest.mark.parametrize(
    ("command", "seconds"),
    [
        (PERCONA, 3600),
        ("fetch --timeout=90s", 90),
        ("kubectl wait --timeout '1m30s' pod/x", 90),
        ("timeout 600 fetch {failedHost}", 600),
        ("timeout -k 10 --foreground 5m fetch; timeout 1h apply", 3900),
        ("fetch --timeout 5000", 0),  # of what?
        ("fetch --connect-timeout 1h", 0),
        ("bash -c 'timeout 600 fetch'", 600),
        ("curl -m 5 http://x/timeout", 0),
        ("", 0),
    ],
)
def test_the_limit_that_a_command_gives_itself(command: str, seconds: float) -> None:
    assert command_timeout_seconds(command) == seconds


def test_a_hook_before_a_failover_gets_the_time_that_it_says_it_needs() -> None:
    """Percona's waits for five minutes more than its time-out."""
    before, after = HookKind.PRE_FAILOVER, HookKind.POST_FAILOVER
    policy = HookPolicy(commands={})
    assert policy.timeout_for(before, PERCONA) >= 3600 + 300
    assert policy.timeout_for(before, "notify --timeout 5s") == 605
    assert policy.timeout_for(before, "notify") == policy.timeout_for(after, PERCONA) == 60
    limited = HookPolicy(commands={}, seconds=30, pre_failover_seconds=900)
    assert limited.timeout_for(before, PERCONA) == limited.timeout_for(before, "notify") == 900
    assert limited.timeout_for(after, "notify") == 30
