"""Durations of polls and of the store's transactions: samples of the last minutes, and statistics of them.

For the API's metrics. Knows neither the code that measures nor the API.
"""
