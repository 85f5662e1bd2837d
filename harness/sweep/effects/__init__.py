"""Learns the effect of an operation from what the servers hold before and after it.

`sql_tables` and `key_value_stores` read that state, `tables` turns two readings into `changes`, and
`comparison` holds the changes of a run against those of its controls. Where the state cannot be compared,
`statements` tells which writes were committed. `exemptions` has the writes that do not count.
"""
