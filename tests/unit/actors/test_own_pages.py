"""A forked process that has touched a package's code in advance runs it with few page faults."""

import subprocess
import sys

_FAULTS = """
import gc, os, resource, sys
from actors.processes.own_pages import own_pages_of
import services.planning.failover.failover_plan

def faults():
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt

modules = [one for name, one in sys.modules.items() if name.startswith("services.planning.")]
gc.freeze()
for packages in ((), ("services.planning",)):
    if os.fork() == 0:
        own_pages_of(packages)
        before = faults()
        for module in modules:
            for value in vars(module).values():
                getattr(value, "__code__", None)
        print(faults() - before, flush=True)
        os._exit(0)
    os.wait()
"""


def test_most_page_faults_are_taken_in_advance():
    run = subprocess.run(
        [sys.executable, "-c", _FAULTS], capture_output=True, text=True, timeout=60, check=True
    )
    untouched, touched = map(int, run.stdout.split())
    assert touched < untouched / 3
