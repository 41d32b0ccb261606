"""Decides when a server is polled and pinged, and notices at once that it fails."""
