"""The core logic: topology model, analysis, planning and their I/O. It does not depend on actors or HTTP."""
