"""The waits of a cluster, and the comparisons that they make."""
