"""The model "eventual": in the end, all nodes show one value, from a write that nothing has replaced."""
