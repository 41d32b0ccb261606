"""The client reads the same shell profile that orchestrator-client sources."""

from __future__ import annotations

from pathlib import Path

import pytest

from api.cli.client import profile as client_profile
from api.cli.client.options import ClientError, parse
from api.cli.client.profile import environment_with_profile

ENVIRONMENT = {"PATH": "/usr/bin:/bin", "ORCHESTRATOR_API": "http://here:3000"}


@pytest.fixture
def profile(tmp_path: Path) -> Path:
    return tmp_path / "orchestrator-client.sh"


def test_a_missing_profile_leaves_the_environment_unchanged(profile: Path) -> None:
    assert environment_with_profile(ENVIRONMENT, profile) == ENVIRONMENT


def test_the_profile_is_evaluated_as_a_shell_script(profile: Path) -> None:
    profile.write_text(
        "#!/bin/sh\n# endpoints\nHOSTS='a b'\n"
        'for h in $HOSTS; do ORCHESTRATOR_API="${all} http://$h:3000/api"; all=$ORCHESTRATOR_API; done\n'
        'export ORCHESTRATOR_AUTH_USER=ann ORCHESTRATOR_AUTH_PASSWORD="p\'w \\$x"\n'
        'ORCHESTRATOR_INSTANCE="${ORCHESTRATOR_INSTANCE:-db1}"\necho said\nread line\n'
    )
    found = environment_with_profile(ENVIRONMENT, profile)
    options = parse(["-c", "topology"], found)
    assert options.api.split() == ["http://a:3000/api", "http://b:3000/api"]
    assert (options.auth, options.instance) == ("ann:p'w $x", "db1")
    assert found["PATH"] == ENVIRONMENT["PATH"]
    assert environment_with_profile({**ENVIRONMENT, "ORCHESTRATOR_INSTANCE": "db2"}, profile)[
        "ORCHESTRATOR_INSTANCE"
    ] == "db2"  # fmt: skip


def test_variables_that_the_profile_does_not_set_are_kept(profile: Path) -> None:
    profile.write_text("unset ORCHESTRATOR_AUTH_USER\n")
    assert parse([], environment_with_profile(ENVIRONMENT, profile)).api == "http://here:3000"


def test_a_profile_that_ends_the_shell_is_reported(profile: Path) -> None:
    profile.write_text("exit 3\n")
    with pytest.raises(ClientError, match="exited with status 3"):
        environment_with_profile(ENVIRONMENT, profile)


def test_a_profile_that_hangs_is_reported(profile: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_profile, "_SECONDS", 0.3)
    profile.write_text("while :; do :; done\n")
    with pytest.raises(ClientError, match="did not finish within"):
        environment_with_profile(ENVIRONMENT, profile)
