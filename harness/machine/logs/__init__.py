"""Reads the logs of processes, and recognizes the lines about crashes and leaders."""
