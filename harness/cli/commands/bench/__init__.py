"""`cutheal bench`: benchmarks, each reported as a ratio to a baseline that is measured in the same run.

Only the JSON output has the project's own goals. It calls the baseline `floor`.
"""
