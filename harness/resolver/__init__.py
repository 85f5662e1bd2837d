"""Turns the arguments of a `cluster` mark into a `ClusterPlan`. No other code inspects a user's description.

| File | Job |
| -- | -- |
| `clusters.py` | `resolve`, which starts nothing, and `prepare`, which obtains images. |
| `nodes.py` | Reads one program into a `NodeSpec`. |
| `consul.py` | Recognizes the one program whose network has to be set up differently. |
| `mappings.py` | Expands `nodes={...}` with its whole systems, and chooses the network mode. |
| `settings.py` | Validates the other arguments. |
| `platform.py` | Refuses what this operating system cannot run. |
| `upgrades.py` | Decides whether a node can be restarted with another program. |
| `named.py` | Imports the description that `--cutheal-program` names. |
| `preview.py` | Says what a mark will need, without resolving it. |
"""
