"""The end of a retirement, which changes only what the node knows about the server."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from services.changes.cluster_view import patient_view
from services.changes.patience import patiently
from services.changes.runner import ChangeRunner
from services.changes.step_errors import RecoveryInterruptedError
from services.model.keys import InstanceKey
from services.model.records.registrations import InstanceTag
from services.model.request_errors import NodeError, UnknownInstanceError
from services.model.tags import RETIRED
from services.registrations.own_downtimes import end_downtime


async def forget_retired(runner: ChangeRunner, key: InstanceKey) -> None:
    """Tag and forget a server. Call it while the journal is open, so that after a crash the next leader does.

    It is idempotent. Raises RecoveryInterruptedError or StoreError.
    """
    await runner.store.tags.put(InstanceTag(key=key, name=RETIRED, value=""))
    try:
        with suppress(UnknownInstanceError):
            await patient_view(runner.observer, key)  # its master must learn that it left on purpose
            await patiently(partial(runner.observer.forget, key))
    except NodeError as error:
        raise RecoveryInterruptedError(f"{key} is tagged {RETIRED}, but not yet forgotten: {error}") from None
    await end_downtime(runner.store.registrations, key, "it was retired")  # any would hide its return
