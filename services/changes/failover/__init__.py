"""Runs a failover on the servers, resumes an interrupted one, and fences the old master."""
