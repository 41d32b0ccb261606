"""``orchestray setup`` on real servers."""
