"""Raft members, each a process on loopback, that authenticate each other with TLS."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from tests.support.hosts.certificates import Authority
from tests.support.nodes.raft_members import SECRET, RaftMembers, running_members
from tests.support.waiting import wait_until_async

pytestmark = pytest.mark.long


def _tls(authorities: Mapping[str, Authority]) -> Any:
    def own(name: str) -> Mapping[str, Any]:
        files = authorities[name].files(name)
        return {"tls": [str(files.certificate), str(files.key), str(files.authority)]}

    return own


@pytest.mark.parametrize("secret", [None, SECRET])
async def test_members_agree_over_tls(tmp_path: Path, secret: str | None) -> None:
    """The traffic includes a snapshot that is sent in chunks."""
    authority = Authority(tmp_path / "authority")
    own = _tls(dict.fromkeys("abc", authority))
    async with running_members(tmp_path, own=own, secret=secret, snapshot_every=20, keep_entries=2) as setup:
        leader = await setup.leader()
        late = setup.others(leader)[0]
        await late.kill()
        for number in range(25):
            await leader.ask("propose", f"{number}" + "x" * 50_000)
        await late.start()
        await setup.until(lambda states: len({state["applied_index"] for state in states}) == 1, "state")
        assert await late.ask("restored") >= 20
        assert len(await leader.ask("ask", "what?", 2.0)) == 2


async def test_a_certificate_from_another_ca_is_rejected_and_both_sides_report_why(tmp_path: Path) -> None:
    right, wrong = Authority(tmp_path / "right"), Authority(tmp_path / "wrong")
    setup = RaftMembers(tmp_path, own=_tls({"a": right, "b": right, "c": wrong}), secret=None)
    await setup.start()
    try:
        c = setup.members["c"]

        async def all_report_the_error() -> bool:
            of_c = {peer["member"]: peer["error"] for peer in await c.ask("peers")}
            of_a = {peer["member"]: peer["error"] for peer in await setup.members["a"].ask("peers")}
            errors = [of_c["a"], of_c["b"], of_a["c"]]
            return all("its certificate is not accepted" in error for error in errors)

        await wait_until_async(all_report_the_error, 10)
        errors = [peer["error"] for peer in await c.ask("peers")]
        assert all(str(wrong.file) in error for error in errors), errors
        assert not any(peer["can_receive"] for peer in await c.ask("peers"))
        assert not (await c.ask("state"))["leader"], "a new log needs all of them, and there are only two"
        await c.kill()
        c.order["tls"] = _tls({"c": right})("c")["tls"]
        await c.start()
        await setup.leader()
        await setup.until(lambda states: all(state["leader"] for state in states), "state")
    finally:
        await setup.stop()
