"""Takes a seeded sample of the mutants that Cosmic Ray offers, at most one for each place in the code."""

import ast
import random
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from cosmic_ray import plugins
from cosmic_ray.ast import ast_nodes, get_ast
from cosmic_ray.mutating import mutate_code

from tests.mutants.mutant import Mutant

PLAUSIBLE_OPERATORS = re.compile(
    r"""core/(
        AddNot | NumberReplacer | ExceptionReplacer | ZeroIterationForLoop | Replace\w+With\w+
        | ReplaceUnaryOperator_Delete_(Not|USub)
        | ReplaceBinaryOperator_(Add_Sub|Sub_Add|Mul_Add|Div_Mul|FloorDiv_Mul|Mod_FloorDiv|Pow_Mul)
        | ReplaceComparisonOperator_(Eq_NotEq|NotEq_Eq|Is_IsNot|IsNot_Is|[LG]tE?_([LG]tE?|Eq))
    )""",
    re.VERBOSE,
)
"""Most other mutants, such as `<<` in place of `+`, raise a TypeError at once and would flatter the score."""

Position = tuple[int, int]
Mutation = tuple[str, int]
"""The name of an operator, and the number of its occurrence in a file."""


def take_sample(root: Path, patterns: Iterable[str], seed: int, count: int) -> list[Mutant]:
    """Return `count` mutants, or fewer if the files have fewer places to mutate."""
    paths = sorted({path for pattern in patterns for path in root.glob(pattern)})
    places = [(path, mutations) for path in paths for mutations in _mutations_by_place(path.read_text())]
    print(f"{len(paths)} files have {len(places)} places to mutate", flush=True)
    generator = random.Random(seed)
    generator.shuffle(places)
    mutants: list[Mutant] = []
    while places and len(mutants) < count:
        path, mutations = places.pop()
        operator, occurrence = generator.choice(mutations)
        original = path.read_text()
        mutated = mutate_code(original, plugins.get_operator(operator)(), occurrence)
        if mutated not in (None, original) and _compiles(mutated):
            mutants.append(Mutant.between(str(path.relative_to(root)), original, mutated))
    return mutants


def _mutations_by_place(source: str) -> list[list[Mutation]]:
    nodes = list(ast_nodes(get_ast(source)))
    skipped = list(_declarations(source))
    places: dict[tuple[Position, Position], list[Mutation]] = {}
    for name in sorted(filter(PLAUSIBLE_OPERATORS.fullmatch, plugins.operator_names())):
        operator = plugins.get_operator(name)()
        spans = [span for node in nodes for span in operator.mutation_positions(node)]
        for occurrence, (start, end) in enumerate(spans):
            if not any(first <= start < last for first, last in skipped):
                places.setdefault((start, end), []).append((name, occurrence))
    return list(places.values())


def _declarations(source: str) -> Iterator[tuple[Position, Position]]:
    """Yield the start and end of each annotation, and of each option such as `frozen=True`."""
    for node in ast.walk(ast.parse(source)):
        parts = [getattr(node, "annotation", None), getattr(node, "returns", None)]
        if isinstance(node, ast.keyword) and node.arg in ("frozen", "kw_only", "slots"):
            parts.append(node)
        for part in filter(None, parts):
            yield (part.lineno, part.col_offset), (part.end_lineno, part.end_col_offset)


def _compiles(source: str) -> bool:
    try:
        compile(source, "mutant", "exec")
    except SyntaxError:
        return False
    return True
