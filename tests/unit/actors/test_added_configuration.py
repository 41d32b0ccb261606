"""A reload adds a file only if no other user can have written it."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from actors.spec import Configuration, NodeSpec
from services.config import ConfigurationError, load
from tests.support.paths import ROOT

HOOK = "echo from-the-added-file"
NOBODY = 65534


@pytest.fixture
def configuration(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (file := tmp_path / "conf.json").write_text('{"BackendDB": "sqlite", "SQLite3DataFile": "orc.db"}')
    spec = NodeSpec.make(tmp_path / "node", strict=False)
    spec.folder.mkdir()
    return Configuration.begin(spec, (file,))


@pytest.fixture
def added(tmp_path):
    (file := tmp_path / "outer" / "inner" / "added.json").parent.mkdir(0o755, parents=True)
    file.parents[1].chmod(0o755)
    file.write_text(json.dumps({"PreFailoverProcesses": [HOOK]}))
    file.chmod(0o644)
    return file


def assert_refused(configuration, path, reason):
    assert load([Path(path)]).settings.PreFailoverProcesses == (HOOK,), "the file itself is valid"
    with pytest.raises(ConfigurationError, match=reason):
        configuration.reload(str(path))
    assert not configuration.settings.PreFailoverProcesses


@pytest.mark.parametrize("mode", [0o020, 0o002])
@pytest.mark.parametrize("level", range(3))
def test_a_file_or_folder_that_others_can_change_is_refused(configuration, added, level, mode):
    part = (added, *added.parents)[level]
    part.chmod(part.stat().st_mode | mode)
    (link := Path("link.json")).symlink_to(added)
    for path in (added, link, "outer/inner/../inner/added.json"):
        assert_refused(configuration, path, f"other users can change {part}")
    part.chmod(part.stat().st_mode & ~mode)  # as the error advises
    configuration.reload(str(link))
    assert configuration.settings.PreFailoverProcesses == (HOOK,)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")
@pytest.mark.parametrize("name", ["outer", "outer/inner/added.json", "outer/link.json"])
def test_a_part_that_another_user_owns_is_refused_even_in_a_sticky_folder(configuration, added, name):
    added.parents[1].chmod(0o1777)
    (link := Path("outer/link.json")).symlink_to("inner/added.json")
    os.lchown(name, NOBODY, NOBODY)
    assert_refused(configuration, link, "belongs to another user")
    os.lchown(name, 0, 0)
    configuration.reload(str(link))


def test_a_refusal_does_not_depend_on_the_content(configuration, added):
    added.chmod(0o666)
    errors = set()
    for content in ("{}", '{"ListenAddress": "private"}', "private"):
        added.write_text(content)
        with pytest.raises(ConfigurationError) as raised:
            configuration.reload(str(added))
        errors.add(str(raised.value))
    assert len(errors) == 1


@pytest.mark.parametrize(("path", "reason"), [("/proc/self/cmdline", "not stored"), ("loop", "too many")])
def test_a_generated_file_and_a_loop_of_links_are_refused(configuration, path, reason):
    Path("loop").symlink_to("loop")
    with pytest.raises(ConfigurationError, match=reason):
        configuration.reload(path)


@pytest.mark.parametrize(
    ("mode", "link", "is_accepted"), [("ro", "..data", True), ("rw", "..data", False), ("ro", "other", False)]
)
def test_a_folder_with_mode_0777_is_accepted_only_as_a_read_only_config_map(added, mode, link, is_accepted):
    if os.geteuid() != 0 or subprocess.call(["unshare", "--mount", "true"], timeout=60):
        pytest.skip("only root can mount a folder")
    volume = added.parents[1]
    volume.chmod(0o2777)
    (volume / link).symlink_to("inner")
    (volume / added.name).symlink_to(f"{link}/{added.name}")
    mounted = ["unshare", "--mount", "sh", "-c", f'mount --bind -o {mode} "$0" "$0" && exec "$@"', volume]
    check = (
        "from pathlib import Path; from services.config.ownership import refuse_foreign_file; "
        f"refuse_foreign_file(Path('{volume / added.name}'))"
    )
    done = subprocess.run(
        [*mounted, sys.executable, "-c", check],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (done.returncode == 0, "other users can change" not in done.stderr) == (is_accepted, is_accepted)
