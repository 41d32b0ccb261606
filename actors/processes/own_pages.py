"""Triggers copy-on-write for the failover code in a forked actor, before any master fails.

Python writes to every object that it uses, and the first write to a page shared with the fork server copies
that page. The first failover would otherwise wait for several hundred such copies.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Iterable
from types import BuiltinFunctionType, CodeType, FunctionType, ModuleType


def own_pages_of(packages: tuple[str, ...]) -> None:
    """Touch the functions, classes and constants of the loaded modules in these packages."""
    prefixes = tuple(f"{name}." for name in packages)

    def is_foreign(value: object) -> bool:
        if isinstance(value, (type, FunctionType)):
            return not f"{value.__module__}.".startswith(prefixes)
        return isinstance(value, (ModuleType, BuiltinFunctionType))

    modules = {name: vars(mod) for name, mod in sys.modules.copy().items() if isinstance(mod, ModuleType)}
    waiting: list[object] = [ns for name, ns in modules.items() if f"{name}.".startswith(prefixes)]
    seen = set(map(id, modules.values()))  # a function refers to the namespace of its module
    while waiting:
        for part in _referents(waiting.pop()):
            if id(part) not in seen and not is_foreign(part):
                seen.add(id(part))
                waiting.append(part)


def _referents(value: object) -> Iterable[object]:
    if isinstance(value, CodeType):  # the garbage collector does not traverse code objects
        return value.co_consts
    return gc.get_referents(value)
