"""Fuzz a node's API with schemathesis, and check every reply against the OpenAPI document."""

from __future__ import annotations

import warnings
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any

import requests
from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis import strategies as st

with warnings.catch_warnings():
    warnings.simplefilter("ignore")  # its imports emit warnings
    import schemathesis
    from schemathesis.specs.openapi.checks import (
        content_type_conformance,
        response_schema_conformance,
        status_code_conformance,
    )


_CHECKS = [status_code_conformance, content_type_conformance, response_schema_conformance]
"""`not_a_server_error` is left out, because every error in orchestrator's API has status 500. A crash is
still detected: its reply has neither the content type nor the schema of an error envelope.
"""
_REPLY_SECONDS = 40


def fuzz(
    url: str, document: Any, *, real: Sequence[tuple[str, int]], examples: int, number: int = 0
) -> Counter[str]:
    """Request each operation ``examples`` times, half of them for one of the ``real`` servers.

    Return the number of replies by status. A reply that differs from the document raises, with its request.
    """
    counts: Counter[str] = Counter()
    with warnings.catch_warnings(), requests.Session() as session:
        warnings.simplefilter("ignore")
        for operation in _operations(document):
            _fuzz_operation(operation, url, session, real, examples, number, counts)
    return counts


def _operations(document: Any) -> Iterator[Any]:
    for found in schemathesis.openapi.from_dict(document).get_all_operations():
        yield found.ok()


def _fuzz_operation(
    operation: Any,
    url: str,
    session: requests.Session,
    real: Sequence[tuple[str, int]],
    examples: int,
    number: int,
    counts: Counter[str],
) -> None:
    positive = operation.as_strategy(generation_mode=schemathesis.GenerationMode.POSITIVE)
    parameters = {param.name for param in operation.path_parameters} | {
        param.name for param in operation.query
    }
    strategy = positive
    if parameters:
        strategy |= operation.as_strategy(generation_mode=schemathesis.GenerationMode.NEGATIVE)

    @seed(number)
    @settings(
        max_examples=examples if parameters else 2,
        deadline=None,
        database=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(case=strategy, server=st.sampled_from(real), is_real=st.booleans())
    def check(case: Any, server: tuple[str, int], is_real: bool) -> None:
        if is_real and "host" in (case.path_parameters or {}):
            case.path_parameters |= {"host": server[0], "port": server[1]}
        reply = case.call(base_url=url, session=session, timeout=_REPLY_SECONDS)
        counts[str(reply.status_code)] += 1
        case.validate_response(reply, checks=_CHECKS)

    check()
