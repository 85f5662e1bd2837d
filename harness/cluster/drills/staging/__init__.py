"""Stages the event of a drill, at the moment that is hardest for the application."""
