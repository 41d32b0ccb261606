"""The limits of a container or unit, in both versions of control groups."""

import os

import pytest

from services.host import limits, memory_kills
from tests.support.clock import FakeClock

_LAYOUTS = {
    "unified": (
        "0::/pod/node",
        {"pod/cpu.max": "50000 100000", "pod/node/cpu.max": "max 100000", "pod/node/memory.max": "1000"},
    ),
    "legacy": (
        "4:memory:/docker/1\n2:cpu,cpuacct:/docker/1",
        {
            "cpu,cpuacct/cpu.cfs_quota_us": "50000",
            "cpu,cpuacct/cpu.cfs_period_us": "100000",
            "memory/memory.limit_in_bytes": "1000",
        },
    ),
}


@pytest.mark.parametrize("layout", _LAYOUTS)
def test_the_lowest_limit_of_the_group_and_its_ancestors_applies(layout, tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "_GROUPS", tmp_path)
    monkeypatch.setattr(limits, "_OWN_GROUPS", tmp_path / "own")
    assert limits.processor_limit() == len(os.sched_getaffinity(0))
    own, files = _LAYOUTS[layout]
    for name, text in {"own": own, **files}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert (limits.processor_limit(), limits.memory_limit_bytes()) == (0.5, 1000)


_MIB = 2**20
_OOM_LAYOUTS = {
    "unified": lambda kills, is_limit: {
        "own": "0::/pod/node",
        "pod/memory.max": 384 * _MIB,
        "pod/memory.events": f"low 0\nhigh 0\nmax 9\noom {int(is_limit)}\noom_kill {kills + 7}\n",
        "pod/node/memory.max": "max",
        "pod/node/memory.events": f"low 0\nhigh 0\nmax 0\noom 0\noom_kill {kills}\n",
    },
    "legacy": lambda kills, is_limit: {
        "own": "4:memory:/docker/1\n0::/",
        "memory/memory.limit_in_bytes": 384 * _MIB,
        "memory/memory.max_usage_in_bytes": (384 if is_limit else 300) * _MIB,
        "memory/memory.oom_control": f"oom_kill_disable 0\nunder_oom 0\noom_kill {kills}\n",
    },
}


@pytest.mark.parametrize("layout", _OOM_LAYOUTS)
@pytest.mark.parametrize("is_limit", [True, False])
def test_recent_oom_kills_are_blamed_on_the_limit_only_if_it_was_reached(
    layout, is_limit, tmp_path, monkeypatch
):
    def write(kills):
        for name, text in _OOM_LAYOUTS[layout](kills, is_limit).items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(str(text))

    monkeypatch.setattr(limits, "_GROUPS", tmp_path)
    monkeypatch.setattr(limits, "_OWN_GROUPS", tmp_path / "own")
    monkeypatch.setattr(memory_kills, "boottime", clock := FakeClock())
    write(3)
    kills = memory_kills.MemoryKills()
    assert kills.recent_problem() == ""
    write(5)
    clock.now += 2
    cause = "the memory limit of 384 MiB was reached" if is_limit else "the host ran out of memory"
    assert kills.recent_problem().startswith(f"{cause}, and the kernel has killed 2 processes")
    clock.now += 601
    assert kills.recent_problem() == ""
