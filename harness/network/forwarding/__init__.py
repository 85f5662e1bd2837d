"""Building blocks of cutheal's proxy processes: an event loop, TCP and UDP forwarding, a control channel."""
