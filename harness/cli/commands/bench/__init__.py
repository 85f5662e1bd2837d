"""`cutheal bench`: benchmarks, each reported as a ratio to a baseline that is measured in the same run.

A missed goal is shown in the table, and the exit code is still 0. The JSON output calls the baseline `floor`.
"""
