"""A script for a checkout of release 77a7177 that begins a change and dies at a given journal entry.

Arguments: a folder with ``topology.pickle``, "takeover" or "failover", and the kind of the fatal entry.
"""

import asyncio
import os
import pickle
import signal
import sys
from pathlib import Path

from services.topology.keys import InstanceKey

from tests.live_node import live_node
from tests.operated import Operated


async def main(folder, change, fatal_kind):
    topology = pickle.loads((folder / "topology.pickle").read_bytes())
    for server in topology.servers:  # the class is in another module in this release
        server.key = InstanceKey.parse(server.key)
    async with live_node(topology, folder, ReplicationCredentialsQuery=topology.account_query) as node:
        write = node.store.journal.write

        async def write_and_die(*entries):
            await write(*entries)
            if any(entry.kind == fatal_kind for entry in entries):
                os.kill(os.getpid(), signal.SIGKILL)

        node.store.journal.write = write_and_die
        await asyncio.sleep(2)  # the servers are stored some time after they are polled
        if change == "takeover":
            await Operated(node)("graceful-master-takeover", topology.master, topology.servers[1].key)
        else:
            os.kill(topology.master.pid, signal.SIGKILL)
            await asyncio.sleep(30)


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1]), *sys.argv[2:]))
