"""Scripts that measure what the manual cites. The suite does not run them."""
