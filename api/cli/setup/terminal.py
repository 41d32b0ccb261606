"""Prints progress, and asks the person at the terminal."""

from __future__ import annotations

import getpass
import sys

from services.model.escaping import one_line


def say(*lines: str) -> None:
    print(*map(one_line, lines), sep="\n", flush=True)


def has_terminal() -> bool:
    return sys.stdin is not None and sys.stdin.isatty()


def ask(question: str) -> str:
    return input(f"{one_line(question)} ").strip()


def ask_secret(question: str) -> str:
    return getpass.getpass(f"{one_line(question)} ")


def confirm(question: str) -> bool:
    return ask(f"{question} [y/N]").lower() in ("y", "yes")
