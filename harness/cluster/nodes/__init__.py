"""One node of a cluster: its process, its client, its clock, its disk and its host."""
