"""Builds the ``prometheus_client`` metric families for ``/metrics`` from the node's caches on each scrape.

All gateways report the same series, except for their own request metrics. The number of series is bounded;
see docs/reference/metrics.md for the limits.
"""
