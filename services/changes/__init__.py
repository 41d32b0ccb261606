"""The lifecycle that every cluster change goes through: failovers, repairs and requested operations.

``runner`` is the entry point. This package knows neither when a change is due nor what its plan is.
"""
