"""Drives Docker or Podman, and removes the containers of a run that has ended."""
