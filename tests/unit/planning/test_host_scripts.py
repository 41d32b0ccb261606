"""The hosts' scripts are valid shell, and carry their files unchanged."""

import subprocess

import pytest

from api.cli.template import read_file
from services.config import Settings
from services.node.missing_hooks import missing_hooks
from services.planning.setup.host_scripts import HostFile, HostScript, Role, render

_LIBRARIES = {name: read_file(f"deploy/setup/{name}.sh") for name in ("common", *Role)}
_AWKWARD = "$(touch x) `y` \\\nEND_OF_FILE\n'\"\n"


def script_for(role, folder):
    file = HostFile("/etc/a name", _AWKWARD)
    shown = ("sh", "-c", 'cat "$0/new/etc/a name"', str(folder))
    libraries = _LIBRARIES | {role: f"{_LIBRARIES[role]}\nbegin() {{ work={folder}; }}"}
    return render(HostScript(role, "db1\nrm -r x", [file], [shown]), libraries)


def run(script):
    return subprocess.run(["sh"], input=script, capture_output=True, text=True, timeout=30, check=False)


@pytest.mark.parametrize("role", Role)
def test_a_file_arrives_as_it_is(role, tmp_path):
    done = run(script_for(role, tmp_path))
    assert (done.stdout, done.stderr) == (_AWKWARD, "")


def test_a_script_that_was_cut_off_does_nothing(tmp_path):
    lines = script_for(Role.NODE, tmp_path).splitlines(keepends=True)
    for missing in range(1, 8):
        run("".join(lines[:-missing]))
    assert not list(tmp_path.iterdir())


def test_only_a_program_that_is_certainly_missing_is_reported(tmp_path):
    (plain := tmp_path / "plain").touch()
    fine = ("echo {failedHost}", "/bin/sh -c x", "A=1 x", "if true; then x; fi", "$HOME/x", "./x", "cd /")
    hooks = (*fine, f"{plain} {{failedHost}}", "no-such-program --now")
    found = [text.split()[1] for text in missing_hooks(Settings(PostFailoverProcesses=hooks))]
    assert found == [str(plain), "no-such-program"]
