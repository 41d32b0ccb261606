"""Plans failovers, repairs and operations without any I/O. ``services.changes`` executes the plans.

The results are plain data: ranked candidates, refusals, and steps with their purpose and rollback action.
"""
