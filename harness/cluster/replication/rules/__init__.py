"""The stories, their keys, and the rules and guesses of a check, with no I/O, clock or threads."""
