"""A hook command that cannot work causes a warning that names the key and the command."""

from __future__ import annotations

import pytest

from services.config.hook_commands import HOOK_KEYS, PLACEHOLDERS
from services.integrations.publish.hook_commands import HookKind
from tests.unit.config.helpers import loaded


@pytest.mark.parametrize(
    ("command", "complaint"),
    [
        ("", '"": is empty and is skipped; remove it'),
        (" & ", '" & ": is empty and is skipped; remove it'),
        ("x {failedhost}", '"x {failedhost}": {failedhost} is not a placeholder; did you mean {failedHost}?'),
        ("x {failedName}", '"x {failedName}": {failedName} is not a placeholder and is left unchanged'),
    ],
)
@pytest.mark.parametrize("key", HOOK_KEYS)
def test_an_empty_command_or_unknown_placeholder_causes_a_warning(
    key: str, command: str, complaint: str
) -> None:
    assert loaded(**{key: ["true", command]}).warnings == (f"x: {key}: entry 2, {complaint}",)


@pytest.mark.parametrize(
    "command",
    [
        *(f"echo {{{name}}}" for name in PLACEHOLDERS),
        'echo ${HOME} "${x}" %{status} {a,b} {1..3} \'{"text": 1}\' \\{x} { x; } 2>&1 &',
        "awk '{print $1}' file",
    ],
)
def test_known_placeholders_and_shell_braces_cause_no_warning(command: str) -> None:
    assert loaded(PreFailoverProcesses=[command]).warnings == ()


def test_hook_keys_match_the_hook_kinds() -> None:
    assert tuple(kind.value for kind in HookKind) == HOOK_KEYS
