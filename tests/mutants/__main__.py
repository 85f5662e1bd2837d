"""Tests a seeded sample of mutants in a copy of the checkout, and prints the survivors and the score.

The same command resumes an interrupted run. A survivor may be equivalent to the original, so read its diff.
"""

import argparse
import signal
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import gettempdir

import msgspec

from cutheal.harness.machine.kernel.linux import become_subreaper
from tests.mutants.mutant import Mutant
from tests.mutants.sample import take_sample
from tests.mutants.scratch import Scratch
from tests.mutants.stages import Stage, StageRunner, stages_of
from tests.mutants.targets import TARGETS

CHECKOUT = Path(__file__).parents[2]


def main(arguments: Sequence[str]) -> None:
    options, stages = _parse(arguments)
    become_subreaper()
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    directory = options.directory.resolve() / f"{options.target}-seed{options.seed}-count{options.count}"
    scratch, results = Scratch(directory / "copy"), directory / "results.json"
    if options.retest or not scratch.root.exists():
        scratch.copy_from(CHECKOUT)
    if results.exists():
        mutants = msgspec.json.decode(results.read_bytes(), type=list[Mutant])
    else:
        mutants = take_sample(scratch.root, TARGETS[options.target].sources, options.seed, options.count)
    if options.retest:
        for mutant in _survivors(mutants).values():
            mutant.survived, mutant.flaky = [], []
    _save(mutants, results)

    for stage in stages:
        for number, mutant in _survivors(mutants).items():
            if stage.name not in mutant.survived and number not in options.skip:
                StageRunner(scratch, stage).test(mutant)
                _save(mutants, results)
                result = "obsolete" if mutant.is_obsolete else mutant.killed_by or "survived"
                print(f"{stage.name} #{number} {mutant.path}:{mutant.line} {result}", flush=True)
    _print_summary(mutants)
    print(f"results: {results}")


def _parse(arguments: Sequence[str]) -> tuple[argparse.Namespace, list[Stage]]:
    parser = argparse.ArgumentParser(prog="python -m tests.mutants", description=__doc__)
    add = parser.add_argument
    add("target", nargs="?", choices=TARGETS, default="nodecore", help="code to mutate (default: nodecore)")
    add("--seed", type=int, default=1, help="seed of the sample (default: 1)")
    add("--count", type=int, default=60, help="number of mutants (default: 60)")
    add("--through", metavar="STAGE", help="stop after this stage, such as near-runtime or program")
    add("--retest", action="store_true", help="copy the checkout again, and test only the survivors again")
    add("--skip", type=int, nargs="+", default=[], metavar="N", help="leave these mutants as survivors")
    add(
        "--directory",
        type=Path,
        default=Path(gettempdir(), "cutheal-mutants"),
        help="place for the copy and the results (default: %(default)s)",
    )
    options = parser.parse_args(arguments)
    stages = stages_of(TARGETS[options.target])
    names = [stage.name for stage in stages]
    last = options.through or names[-1]
    if last not in names:
        parser.error(f"--through: expected one of {', '.join(names)}, got {last!r}")
    return options, stages[: names.index(last) + 1]


def _survivors(mutants: list[Mutant]) -> dict[int, Mutant]:
    numbered = enumerate(mutants, 1)
    return {number: mutant for number, mutant in numbered if not (mutant.killed_by or mutant.is_obsolete)}


def _save(mutants: list[Mutant], results: Path) -> None:
    partial = results.with_suffix(".partial")
    partial.write_bytes(msgspec.json.format(msgspec.json.encode(mutants)))
    partial.replace(results)


def _print_summary(mutants: list[Mutant]) -> None:
    survivors = _survivors(mutants)
    for number, mutant in survivors.items():
        print(f"\n#{number} {mutant.path}:{mutant.line} survived {', '.join(mutant.survived) or 'untested'}")
        print(mutant.diff(), end="")
        for test in mutant.flaky:
            print(f"not counted, because the failure was not confirmed: {test}")
    killed = sum(mutant.killed_by is not None for mutant in mutants)
    total = killed + len(survivors)
    print(f"\nkilled {killed} of {total} ({killed / max(total, 1):.0%}); {len(mutants) - total} obsolete")


if __name__ == "__main__":
    try:
        main(sys.argv[1:])
    except KeyboardInterrupt:
        sys.exit("interrupted; run the command again, without --retest, to resume")
