"""Recent samples and statistics of poll and store transaction durations, for the API's metrics.

This package depends on neither the measured code nor the API.
"""
