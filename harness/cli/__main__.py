"""Runs the `cutheal` command as `python -m cutheal.harness.cli`."""

import sys

from cutheal.harness.cli import main

sys.exit(main())
