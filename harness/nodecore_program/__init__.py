"""nodecore as a program of a cluster, with its client, its agents and the demo's scenario."""
