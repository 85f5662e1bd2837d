"""Records one run of one test: its operations, their requests and call sites, and its fault."""
