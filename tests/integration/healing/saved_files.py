"""Inspect and apply a file of saved transactions with the commands in docs/operate/saved-transactions.md."""

from __future__ import annotations

import shlex
import shutil
import subprocess
from pathlib import Path

from tests.support.paths import ROOT

DOCS = ROOT / "docs/operate/saved-transactions.md"


def client_command(server_binary, name):
    """Return the command for a client program, preferring the one that comes with the server."""
    folder = server_binary.path.parent
    candidates = (folder / name, folder / "root/usr/bin" / name, folder.parent / "bin" / name)
    path = next((candidate for candidate in candidates if candidate.exists()), None) or Path(
        shutil.which(name)
    )
    if path.parent == folder / "root/usr/bin":  # it needs the loader that the server's wrapper names
        return [
            "bash",
            "-c",
            (folder / "mysql").read_text().replace("bin/mysql", f"bin/{name}"),
            folder / "mysql",
        ]
    return [path]


def run_documented_commands(server_binary, file, server):
    """Run the two documented commands that inspect and apply the file, and return the first one's output."""
    reader, client = (
        ("mariadb-binlog", "mariadb") if server_binary.flavour.name == "mariadb" else ("mysqlbinlog", "mysql")
    )
    functions = "".join(
        f'{name}() {{ {shlex.join(map(str, client_command(server_binary, name)))} --no-defaults "$@"; }}\n'
        for name in (reader, client)
    )
    login = f"-u root -S {server.socket_path}"
    inspected, _ = (
        subprocess.run(
            [
                "bash",
                "-o",
                "pipefail",
                "-c",
                functions + line.replace("FILE", str(file)).replace("-h MASTER -u root -p", login),
            ],
            stdout=subprocess.PIPE,
            check=True,
        ).stdout
        for line in DOCS.read_text().splitlines()
        if line.startswith("    ") and line.split()[0] == reader
    )
    return inspected
