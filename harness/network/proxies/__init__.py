"""The proxy-based network: one TCP proxy per ordered pair of endpoints and channel, with verified cuts."""
