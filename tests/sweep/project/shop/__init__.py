"""A small application with one planted bug of each kind that a sweep reports, and a correct twin of each."""
