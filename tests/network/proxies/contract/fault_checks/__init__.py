"""Checks that toxics and disabled proxies affect traffic. The fake backend must fail each of them."""
