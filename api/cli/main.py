"""The command ``orchestray``. It imports only what the given subcommand needs.

orchestray serve [--config FILE] …      run a node here, with its own Ray, in the foreground
orchestray up|down|status|reload …      the same node inside a running Ray cluster
orchestray sandbox up|down|status|…     a real MySQL or MariaDB topology on this machine
orchestray analyze FILE                 what is wrong in a topology that is in a file
orchestray compare --with URL           where this node and a running orchestrator differ
orchestray import --from FILE           take over what people have registered in orchestrator
orchestray access-token                 a token for one login, with AuthenticationMethod "token"
orchestray rehearse CLUSTER             what would happen if its master died now
orchestray explain|replay UID           what a recovery decided and did; decide on the same servers again
orchestray -c COMMAND …                 client of a running node
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Sequence

from services import VERSION

__all__ = ["main"]


_COMMANDS = {
    "access-token": "api.cli.access_token",
    "import": "api.cli.importing",
    "analyze": "api.cli.analyze",
    "compare": "api.cli.compare",
    "rehearse": "api.cli.explain",
    "explain": "api.cli.explain",
    "replay": "api.cli.explain",
    "sandbox": "api.cli.sandbox",
    "serve": "api.cli.serve",
    "up": "api.cli.cluster",
    "down": "api.cli.cluster",
    "status": "api.cli.cluster",
    "reload": "api.cli.cluster",
}


_ON_LINUX = frozenset({"serve", "sandbox", "up"})
_OF_SEVERAL = frozenset({"api.cli.cluster", "api.cli.explain"})
"""Modules with several commands: they get the command's name too."""


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command; the exit status."""
    words = list(sys.argv[1:] if argv is None else argv)
    command = words[0] if words else "--help"
    if command == "--version":
        print(f"orchestray {VERSION}")
    elif command == "--help":
        print(__doc__)
    elif command in _ON_LINUX and sys.platform != "linux":
        print(
            f"orchestray {command} needs Linux: on macOS use a Linux container or virtual machine, and on "
            "Windows WSL 2",
            file=sys.stderr,
        )
        return 1
    elif command in _COMMANDS:
        module = importlib.import_module(_COMMANDS[command])
        is_one_of_several = _COMMANDS[command] in _OF_SEVERAL
        status: int = module.run(words if is_one_of_several else words[1:])
        return status
    elif command.startswith("-"):
        client = importlib.import_module("api.cli.client.main")
        answered: int = client.run(words)
        return answered
    else:
        print(f"orchestray: no command {command!r}\n{__doc__}", file=sys.stderr)
        return 1
    return 0 if words else 1


if __name__ == "__main__":
    sys.exit(main())
