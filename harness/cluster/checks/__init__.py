"""Records what the clients of a cluster see, and checks it against a model."""
