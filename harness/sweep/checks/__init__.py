"""Compares a run that had a fault with fault-free controls, and says what is wrong in any program.

An error that is passed on to the caller is correct behavior, so a failed test alone is never a finding.
`effects` has the rule for what an operation may change, `responses` checks its status, and `retries` and
`recovery` rely on the test's outcome. `blind_spots` says which of them could not look.
"""
