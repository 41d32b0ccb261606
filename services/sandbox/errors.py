"""Sandbox errors."""

from __future__ import annotations


class SandboxError(Exception):
    """The base class of sandbox errors. The message says what failed, on which server, and what to do."""


class BinaryNotFoundError(SandboxError):
    """No usable server binary was found, and none could be downloaded."""


class ServerFailedError(SandboxError):
    """A server did not start, stop or respond in time. The message includes the end of its error log."""


class ReplicationFailedError(SandboxError):
    """Replication could not be set up between running servers."""


class SandboxStateError(SandboxError):
    """A sandbox is already running when none may be, or none is running when one is required."""
