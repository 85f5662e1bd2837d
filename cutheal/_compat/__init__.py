"""Everything that keeps programs written for earlier releases working.

The rest of the code uses only today's names. Old names never emit a warning, because that would break
projects that treat warnings as errors.

- `moved` has the tables of old import paths and names.
- `imports` and `fallback` are the import hooks that apply those tables.
- `cluster` and `node` have the old members of `Cluster` and `Node`.
- `plan` and `spec` have the fields that `NodePlan` and `ClusterSpec` had for nodecore.
- `signatures` reads the old names in bundles.
- `members` has the old names of renamed attributes and methods, such as those of active faults.
- `prose` recovers structured facts from the descriptions in old histories and bundles.
- `result_fields` has the old field names of checker results.
- `interfaces` has the old commands and routes, and `error_names` the names of exceptions in JSON.
- `names` has the old names that `cutheal` itself exports.
- `sweep_keys` has the keys that a sweep's call sites and findings had in release 0.8.
- `system_hooks` and `system_fields` keep the members that systems have gained apart from those of subclasses.
- `programs` has `ForeignProgram`, and `own_host` the old name of `netns=`.
"""

OLD_PYTEST_OPTIONS = {"deterministic": "exact"}
"""Today's name of a pytest option, without `--cutheal-`, and the name that it was released under.

Every pytest run reads this table, so it is here rather than in one more module to import.
"""
