"""The lifecycle that every cluster change goes through: failovers, repairs and requested operations.

``runner`` is the entry point. Other packages decide when a change is needed and supply its plan.
"""
