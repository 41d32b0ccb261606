"""The Ray versions whose private interfaces orchestray uses to start faster and use less memory."""

from __future__ import annotations

from importlib.metadata import version

CHANGED = "a private interface of Ray has changed"
_KNOWN = ("2.60.", "2.61.")


def has_known_internals() -> bool:
    return version("ray").startswith(_KNOWN)


def untested_ray_warning() -> str:
    if has_known_internals():
        return ""
    return (
        f"Ray {version('ray')} is not supported by the fast start, so the node starts slower and needs three "
        "times the memory: install the versions that `orchestray template constraints` lists"
    )


def replace_private(owner: object, name: str, replacement: object) -> None:
    """Replace a private attribute of Ray. Raises AttributeError if it is gone, as assignment would not."""
    getattr(owner, name)
    setattr(owner, name, replacement)
