"""Networks, hosts and machine conditions."""
