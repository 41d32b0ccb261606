"""Runs real MySQL and MariaDB servers on the loopback interface, for trying out and testing orchestray.

The package finds or downloads a server binary, starts, stops, kills and pauses servers, and sets up
replication. It must not depend on analysis, recovery or the store. It works only on Linux, because it
identifies processes through ``/proc``. All calls block and have a timeout; in async code, use a thread.
"""
