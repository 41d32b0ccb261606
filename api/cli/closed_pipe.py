"""Lets a command end quietly when its reader, such as ``head``, has closed the pipe."""

from __future__ import annotations

import os
import sys


def discard_output() -> None:
    """Replace standard output, so that the flush at exit does not fail again."""
    sys.stdout = open(os.devnull, "w")  # noqa: PTH123, SIM115
