"""Decides what is done about a failure: candidates ranked with reasons, plans and refusals as data.

Pure. A plan lists each step with its purpose and its undoing; ``services.changes`` runs it.
"""
