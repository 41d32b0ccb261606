"""The limits of a container or unit, in both versions of control groups."""

import os

import pytest

from services.host import limits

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
