"""Utilities for the local host: clocks, CPU load, processes and sockets. Independent of MySQL."""
