"""The errors that a caller gets when a call between actors fails."""

from __future__ import annotations

from concurrent.futures import Future
from typing import Any

import pytest
import ray
from ray.exceptions import ActorDiedError, ActorUnavailableError, RayTaskError

from actors.clients import LeaderClient
from actors.handles import ActorTimeoutError
from services.model.request_errors import NodeError, RefusedError, RequestUnconfirmedError, UnavailableError


class FakeLeader:
    """Uses one of ``answers`` per handle: all calls through that handle get the same result."""

    def __init__(self, patch: pytest.MonkeyPatch, *answers: Exception | bool | None) -> None:
        self.answers = list(answers)
        patch.setattr(ray, "get_actor", self._handle)

    def _handle(self, _name: str, _namespace: str) -> Any:
        if not self.answers:
            raise ValueError
        reply: Future[bool] = Future()
        answer = self.answers.pop(0)
        if isinstance(answer, Exception):
            reply.set_exception(answer)
        elif answer is not None:
            reply.set_result(answer)
        return _Handle(reply)


class _Handle:
    def __init__(self, reply: Future[bool]) -> None:
        self.stand = self.ping = self
        self._reply = reply

    def remote(self) -> _Handle:
        return self

    def future(self) -> Future[bool]:
        return self._reply


async def test_a_dead_actor_is_unavailable_and_the_next_call_finds_its_replacement(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    FakeLeader(monkeypatch, ActorDiedError(), True)
    client = LeaderClient()
    with pytest.raises(UnavailableError, match="leader is not running"):
        await client.stand()
    assert await client.stand()


async def test_a_missing_actor_is_unavailable(monkeypatch: pytest.MonkeyPatch) -> None:
    FakeLeader(monkeypatch)
    with pytest.raises(UnavailableError, match="there is no actor leader"):
        await LeaderClient().stand()


@pytest.mark.parametrize(
    ("answer", "raised"),
    [
        (ActorUnavailableError("its node is not reached", None), RequestUnconfirmedError),
        (RayTaskError("stand", "its traceback", RefusedError("by a rule")), RefusedError),
        (None, ActorTimeoutError),
    ],
)
async def test_the_error_type_shows_whether_the_call_may_have_run(
    answer: Exception | None, raised: type[NodeError], monkeypatch: pytest.MonkeyPatch
) -> None:
    FakeLeader(monkeypatch, answer)
    with pytest.raises(raised) as error:
        await LeaderClient().ping(0.01)
    assert type(error.value) is raised
