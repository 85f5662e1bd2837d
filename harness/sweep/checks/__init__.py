"""Compares a run that had a fault with fault-free controls, and says what is wrong in any program.

An error that is passed on to the caller is correct behavior, so a failed test alone is never a finding.
`executions` puts web requests and direct calls into one form. `effects` has the rule for their effect,
`responses` checks their status, and `retries` and `recovery` rely on the test's outcome. `accounting` and
`blind_spots` say what could not be checked.
"""
