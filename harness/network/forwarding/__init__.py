"""Building blocks of cutheal's proxies: TCP and UDP forwarding, faults on a stream, and traffic records."""
