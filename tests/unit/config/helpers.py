"""Helpers for the configuration tests."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path

import pytest

from services.config import ConfigurationError, LoadedConfiguration, from_mapping, load


def write(path: Path, content: object) -> Path:
    """Write text or bytes unchanged, and any other value as JSON."""
    if isinstance(content, bytes):
        path.write_bytes(content)
    else:
        path.write_text(content if isinstance(content, str) else json.dumps(content), encoding="utf-8")
    return path


def problems_of(content: object, directory: Path, *, strict: bool = False) -> list[str]:
    """Load a file with this content and return the errors, without the file name prefix."""
    path = write(directory / "o.conf.json", content)
    with pytest.raises(ConfigurationError) as caught:
        load([path], strict=strict)
    lines = str(caught.value).split("\n")
    assert all(line.startswith(f"{path}: ") for line in lines), lines
    return [line.removeprefix(f"{path}: ") for line in lines]


def problem_with(mapping: Mapping[str, object], env: Mapping[str, str] | None = None) -> str:
    """Return the only error that these settings cause, without its origin prefix."""
    with pytest.raises(ConfigurationError) as caught:
        from_mapping(mapping, "x", env=env or {})
    (problem,) = caught.value.problems
    assert problem.startswith("x: ")
    return problem.removeprefix("x: ")


def warning_for(mapping: Mapping[str, object]) -> str:
    """Return the only warning for these settings, without its origin, and check that strict mode rejects
    them.
    """
    (warning,) = from_mapping(mapping, "x", env={}).warnings
    with pytest.raises(ConfigurationError):
        from_mapping(mapping, "x", strict=True, env={})
    return warning.removeprefix("x: ")


def loaded(**values: object) -> LoadedConfiguration:
    """Load a configuration from the given values, which must be valid."""
    return from_mapping(values, "x", env={})
