"""On a node's PYTHONPATH, holds the node after it has made a server writable, while $HOLD_AT_OPEN exists.

The statement is then sent again, so a test can make the server hang before the node has seen a reply.
"""

import asyncio
import os
import sys
import time
from importlib.machinery import PathFinder
from pathlib import Path


def _hold_at_open(session_class):
    set_writable, flag = session_class.set_writable, Path(os.environ["HOLD_AT_OPEN"])

    def wait():
        flag.with_suffix(".reached").touch()
        deadline = time.monotonic() + 30
        while flag.exists() and time.monotonic() < deadline:
            time.sleep(0.01)

    async def held(session, *args, **options):
        if await asyncio.to_thread(flag.exists):
            await set_writable(session, *args, **options)
            await asyncio.to_thread(wait)
        await set_writable(session, *args, **options)

    session_class.set_writable = held


class _Finder:
    """Patches the module when it is imported. Importing it here would slow down every process of Ray."""

    @staticmethod
    def find_spec(name, path, _target=None):
        if name != "services.mysql.session":
            return None
        spec = PathFinder.find_spec(name, path)
        load = spec.loader.exec_module

        def exec_module(module):
            load(module)
            _hold_at_open(module.FencedSession)

        spec.loader.exec_module = exec_module
        return spec


sys.meta_path.insert(0, _Finder)
