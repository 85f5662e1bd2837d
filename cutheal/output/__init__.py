"""Prepares text for people: shortens it, compares it, and keeps secrets and commands out of it."""
