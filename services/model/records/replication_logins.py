"""What is known about the logins of replication accounts, and when a refused one may be tried again.

Servers count an account's consecutive failed logins for ever, and can lock it. Connected replicas do not
reset that count. So a refusal is stored, and stands until there is a reason to expect another result.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from enum import IntEnum

from services.model.keys import NO_KEY, InstanceKey

_MAX_ATTEMPTS = 40
_MAX_UNASKED_REFUSALS = 2


class Occasion(IntEnum):
    ROUTINE = 0
    NEWS = 1
    """A replica has logged in anew, or a dry run needs the result. Both can recur without a person."""
    OPERATION = 2
    REQUEST = 3


def password_mark(password: str) -> str:
    """Return 16 bits of a hash: enough to notice a change, and too few to recover the password."""
    return hashlib.sha256(password.encode(errors="surrogateescape")).hexdigest()[:4]


@dataclass(frozen=True, slots=True, kw_only=True)
class LoginAttempt:
    """The latest attempt with one password on one server."""

    server: InstanceKey
    user: str
    mark: str
    account: str = ""
    """The quoted name of the account that the login matched."""
    error: str = ""
    refusals: int = 0
    """The consecutive refused logins. It is 0 if the login works, even if a privilege is missing."""
    is_failure: bool = False
    """Whether there is evidence that the login should have worked."""
    is_blocked: bool = False
    can_lock: bool = False
    """Whether failed logins would have locked the account when this password last worked."""
    has_hourly_limit: bool = False
    """Whether each test uses up a resource limit that the replicas need."""
    holders: tuple[str, ...] = ()
    """The replicas' connections that were first seen while this password worked."""
    replica_logins: tuple[str, ...] = ()
    """Identifies the connections that replicas had with this account at that time."""

    def may_repeat(self, occasion: Occasion) -> bool:
        if occasion is Occasion.REQUEST:
            return True
        if not self.refusals:
            return not self.has_hourly_limit or occasion is Occasion.OPERATION
        needed = Occasion.NEWS if self.refusals < _MAX_UNASKED_REFUSALS else Occasion.OPERATION
        return self.is_failure and occasion >= needed


@dataclass(frozen=True, slots=True)
class LoginHistory:
    """The attempts in one cluster, oldest first."""

    attempts: tuple[LoginAttempt, ...] = ()
    accepted: tuple[tuple[str, str], ...] = ()
    """The host name of each node that has logged in, with the user."""

    def find(self, server: InstanceKey, user: str, mark: str) -> LoginAttempt | None:
        wanted = server, user, mark
        return next((past for past in self.attempts if (past.server, past.user, past.mark) == wanted), None)

    @property
    def can_lock(self) -> bool:
        return any(past.can_lock for past in self.attempts)

    def holders_of_other_passwords(self, mark: str) -> set[str]:
        return {holder for past in self.attempts if past.mark != mark for holder in past.holders}

    def with_attempt(self, attempt: LoginAttempt, node: str) -> LoginHistory:
        earlier, attempts = self.find(attempt.server, attempt.user, attempt.mark), self.attempts
        if earlier != attempt:
            attempts = (*(past for past in attempts if past is not earlier), attempt)[-_MAX_ATTEMPTS:]
        accepted = self.accepted if attempt.error else (*self.accepted, (node, attempt.user))
        return LoginHistory(attempts, tuple(dict.fromkeys(accepted))[-_MAX_ATTEMPTS:])


@dataclass(frozen=True, slots=True, kw_only=True)
class LoginTest:
    """The result of testing the logins that the next failover from ``master`` needs."""

    master: InstanceKey = NO_KEY
    failure: str = ""
    fix: str = ""
    untested: tuple[str, ...] = ()
    passwordless: tuple[str, ...] = ()
    """The users that have logged in without a password."""
