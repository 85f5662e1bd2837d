"""Plays schedules of faults on a cluster, and takes the requests of a search for other schedules."""
