"""Small replicated stores: a correct one of each design that "eventual" accepts, and faulty variants."""
