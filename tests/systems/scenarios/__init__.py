"""Replication checks of the ready-made systems."""
