"""What the failure of a call between actors means to its caller."""

from __future__ import annotations

from concurrent.futures import Future
from typing import Any

import pytest
import ray
from ray.exceptions import ActorDiedError, ActorUnavailableError, RayTaskError

from actors.clients import LeaderClient
from actors.handles import ActorTimeoutError
from services.model.request_errors import NodeError, RefusedError, RequestUnconfirmedError, UnavailableError


class Leader:
    """Each handle to it answers all calls in the same way."""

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


async def test_after_a_death_nothing_was_done_and_the_next_call_finds_the_successor(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    Leader(monkeypatch, ActorDiedError(), True)
    client = LeaderClient()
    with pytest.raises(UnavailableError, match="leader is not running"):
        await client.stand()
    assert await client.stand()


async def test_an_actor_that_does_not_exist(monkeypatch: pytest.MonkeyPatch) -> None:
    Leader(monkeypatch)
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
async def test_errors_say_whether_it_may_have_been_done(
    answer: Exception | None, raised: type[NodeError], monkeypatch: pytest.MonkeyPatch
) -> None:
    Leader(monkeypatch, answer)
    with pytest.raises(raised) as error:
        await LeaderClient().ping(0.01)
    assert type(error.value) is raised
