"""Check the data that a message carries without depending on the wording around it."""

from __future__ import annotations

import re


def mentions(message: str, *parts: str) -> bool:
    """Return whether the message contains all the parts, in this order.

    A part must stand on its own: "3" is not found in "a:3306", nor "m:6" in "m:6-7".
    """
    pattern = ".*".join(rf"(?<![\w-]){re.escape(part)}(?![\w-])" for part in parts)
    return re.search(pattern, message, re.DOTALL) is not None
