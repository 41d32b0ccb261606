"""``orchestray setup``: carries out the plan of ``orchestray check``, and configures the node."""
