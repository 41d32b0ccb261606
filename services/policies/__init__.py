"""Converts the configuration into the small policy objects that other packages accept.

Those packages do not know the configuration keys. This is the only place that maps keys to policies.
"""
