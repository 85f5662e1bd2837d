"""Parses, inspects and prints the syntax trees of test functions."""

import ast
import copy
import io
import tokenize

from cutheal.outcomes.errors import CuthealError


class CannotRewrite(CuthealError):
    """A test has a structure that cannot be rewritten with direct fault calls.

    For example, `def test_it(cluster): with_faults(cluster)` hides its nemesis block in a helper function.
    """


def parse_statements(source: str) -> list[ast.stmt]:
    """Return the statements in a piece of source code."""
    return ast.parse(source).body


def parse_expression(source: str) -> ast.expr:
    """Return the syntax tree of a single expression."""
    return ast.parse(source, mode="eval").body


def to_source(tree: ast.AST) -> str:
    """Return the source code of a tree. Unlike `ast.unparse`, this prefers double quotes, as black does."""
    source = ast.unparse(ast.fix_missing_locations(tree))
    lines = source.split("\n")
    # Inside an f-string, single quotes are easier to read.
    open_f_strings: list[str] = []
    for token in tokenize.generate_tokens(io.StringIO(source).readline):
        (start_row, start_column), (end_row, end_column) = token.start, token.end
        if token.type == tokenize.FSTRING_START:
            open_f_strings.append(token.string)
        elif token.type == tokenize.FSTRING_END:
            open_f_strings.pop()
        is_single_quoted = token.type == tokenize.STRING and token.string.startswith("'")
        if is_single_quoted and '"' not in "".join([*open_f_strings, token.string]) and start_row == end_row:
            # The replacement has the same length, so the columns of later tokens stay valid.
            line = lines[start_row - 1]
            lines[start_row - 1] = f'{line[:start_column]}"{token.string[1:-1]}"{line[end_column:]}'
    return "\n".join(lines)


def statement_at(source: str, line: int) -> str:
    """Return the first line of the innermost statement that spans a line, or "" if there is none."""
    try:
        tree = ast.parse(source)
    except SyntaxError:  # The file was edited while the test ran.
        return ""
    enclosing = [
        node
        for node in ast.walk(tree)
        if isinstance(node, ast.stmt) and node.lineno <= line <= (node.end_lineno or node.lineno)
    ]
    if not enclosing:
        return ""
    statement = max(enclosing, key=lambda node: node.lineno)
    if isinstance(statement, ast.With):
        return _with_statement_outline(statement)
    return to_source(statement).split("\n")[0]


def _with_statement_outline(statement: ast.With) -> str:
    """Describe a `with` statement without its arguments and its nemesis, both of which shrinking changes."""
    names = []
    for item in statement.items:
        manager = item.context_expr
        name = ast.unparse(manager.func if isinstance(manager, ast.Call) else manager)
        if not name.endswith(".nemesis"):
            names.append(name)
    return f"with {', '.join(names)}"


def called_method(tree: ast.AST) -> str | None:
    """Return the name of the method that a node calls, or None if the node is not a method call."""
    if isinstance(tree, ast.Call) and isinstance(tree.func, ast.Attribute):
        return tree.func.attr
    return None


def find_function(module: ast.Module, name: str) -> ast.FunctionDef:
    """Return the last top-level function with a name, or raise `CannotRewrite`."""
    for statement in reversed(module.body):
        if isinstance(statement, ast.FunctionDef) and statement.name == name:
            return statement
    raise CannotRewrite(f"{name} is not a synchronous function at the top level of its file")


def stripped_copy(function: ast.FunctionDef) -> ast.FunctionDef:
    """Return a copy of a function without its annotations and its docstring."""
    function = copy.deepcopy(function)
    if ast.get_docstring(function) is not None and len(function.body) > 1:
        del function.body[0]
    function.returns = None
    for argument in function.args.args:
        argument.annotation = None
    return function
