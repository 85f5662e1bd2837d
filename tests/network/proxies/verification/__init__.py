"""The verification of cuts, on a simulated network that can misbehave as no real backend does on demand."""
