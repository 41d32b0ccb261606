"""Reads the advice of analysis entries."""

import re

from services.model.advice import commands_of


def advice_of(entry):
    return {finding.code: finding.advice for finding in entry.findings}


def commands_in(text):
    """Return the command lines of a remedy. Fail if it prints one that it does not have as a value."""
    lines = [command.line for command in commands_of(text)]
    assert lines == list(dict.fromkeys(re.findall("`(orchestray -c [^`]+)`", text))), text
    return lines
