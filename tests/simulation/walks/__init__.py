"""The walks of ``scripts/trials --walk`` on simulated servers, in virtual time."""
