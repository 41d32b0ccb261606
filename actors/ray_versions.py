"""The Ray versions whose private interfaces orchestray uses to start faster and use less memory."""

from __future__ import annotations

from importlib.metadata import version

__all__ = ["has_known_internals"]

_KNOWN = ("2.60.", "2.61.")


def has_known_internals() -> bool:
    return version("ray").startswith(_KNOWN)
