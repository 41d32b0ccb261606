"""A signal handler can set the event at any moment."""

import subprocess
import sys
import threading
import time
from pathlib import Path

from services.host.signal_event import SignalEvent

# The tracer sends a signal before each line of the wait.
INTERRUPTED_EVERYWHERE = """
import signal, sys
from services.host.signal_event import SignalEvent
event = SignalEvent()
signal.signal(signal.SIGTERM, lambda *_: event.set())
def interrupt(*_):
    signal.raise_signal(signal.SIGTERM)
    return interrupt
sys.settrace(interrupt)
assert event.wait(600)
event.clear()
"""


def test_a_signal_during_a_wait_does_not_deadlock():
    root = Path(__file__).parents[3]
    subprocess.run([sys.executable, "-c", INTERRUPTED_EVERYWHERE], cwd=root, check=True, timeout=30)


def test_a_wait_ends_when_the_event_is_set_and_times_out_after_it_is_cleared():
    event, began = SignalEvent(), time.monotonic()
    threading.Timer(0.01, event.set).start()
    assert event.wait(60) and event.is_set()
    assert time.monotonic() - began < 30
    event.clear()
    assert not event.wait(0.01)
