"""Selects the server binary for each kind of sandbox."""

from __future__ import annotations

from services.sandbox.binaries import Mysqld, find_mariadbd, find_mysqld
from services.sandbox.containers import DEFAULT_IMAGE, find_in_image
from services.sandbox.errors import BinaryNotFoundError

KINDS = ("mysql", "mariadb", "docker")
DEFAULT_KIND = "mysql"


def find_server_binary(kind: str, image: str = DEFAULT_IMAGE, version: str = "") -> Mysqld:
    """Find the server binary, by ``image`` for docker or else by ``version``. Raises BinaryNotFoundError."""
    if kind == "docker" and version:
        raise BinaryNotFoundError("with docker, use --image to choose the version")
    if kind == "docker":
        return find_in_image(image)
    return find_mariadbd(version) if kind == "mariadb" else find_mysqld(version)
