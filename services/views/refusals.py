"""Explains briefly, for the web page, why no replica is promoted. The audit log has the details."""

from __future__ import annotations

from collections.abc import Sequence

from services.planning.plan import Cause, RankingEntry, RefusalCode
from services.views.words import ShortNames

__all__ = ["describe_refusal", "shorten_message"]


def shorten_message(text: str, name: ShortNames) -> str:
    """Shorten server names and drop the final period. Never truncate, because the remedy comes last."""
    return name.within(text).strip().removesuffix(".")


def describe_refusal(cause: Cause, ranking: Sequence[RankingEntry], name: ShortNames) -> str:
    text = cause.text
    if cause.unreachable:
        servers = ", ".join(map(name, cause.unreachable))
        text = f"{servers} cannot be reached and may hold acknowledged writes"
    elif cause.code is RefusalCode.NO_ELIGIBLE_REPLICA and ranking:
        text = f"{name(ranking[0].key)} may not be promoted: {ranking[0].reasons[0]}"
    return shorten_message(text, name)
