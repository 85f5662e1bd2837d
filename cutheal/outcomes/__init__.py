"""How a test or a command ends: exceptions, what they carry, and the table of verdicts."""
