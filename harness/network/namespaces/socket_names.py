"""The names of the Unix sockets in a cluster's directory, through which its helper processes cooperate."""

DEVICES = "devices"
"""The switch receives TUN devices here."""

RESCANS = "rescans"
"""The switch connects here to make the port forwarder scan for servers that the test has just opened."""

HOLDERS = "holders"
"""The port forwarder receives the TUN devices of holder containers here."""
