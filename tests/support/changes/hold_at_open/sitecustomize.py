"""Hold a node right after it makes a server writable, for as long as the file $HOLD_AT_OPEN exists.

Put this folder on the node's PYTHONPATH. The statement is sent again after the hold, so a test can make the
server hang before the node has seen a reply.
"""

import asyncio
import os
import sys
import time
from importlib.machinery import PathFinder
from pathlib import Path


def _patch_set_writable(session_class):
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
    """An import hook that patches the session module. Importing that here would slow every Ray process."""

    @staticmethod
    def find_spec(name, path, _target=None):
        if name != "services.mysql.session":
            return None
        spec = PathFinder.find_spec(name, path)
        load = spec.loader.exec_module

        def exec_module(module):
            load(module)
            _patch_set_writable(module.FencedSession)

        spec.loader.exec_module = exec_module
        return spec


sys.meta_path.insert(0, _Finder)
