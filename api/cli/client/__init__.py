"""The command-line client for the HTTP API: ``orchestray -c COMMAND``."""
