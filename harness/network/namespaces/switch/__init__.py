"""The virtual switch: a process that forwards all packets between the hosts, and applies the faults.

Start with `switch.py`. Other processes talk to it through `switch_control.py`.
"""
