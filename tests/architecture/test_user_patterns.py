"""Python's backtracking `re` only compiles patterns that are constants of our source."""

import ast

import pytest

from architecture.repository import ROOT

STACK = ROOT / "src/zerostate/stack"
FUNCTIONS = {
    *("compile", "match", "fullmatch", "search"),
    *("findall", "finditer", "split", "sub", "subn"),
}


def dynamic_patterns(source):
    """Yield the lines that pass `re` a pattern built from anything but constants."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.ImportFrom(module="re"):
                yield node.lineno
            case ast.Call(func=ast.Attribute(value=ast.Name(id="re"), attr=name)) if (
                name in FUNCTIONS
            ):
                parts = ast.walk(node.args[0] if node.args else node)
                if any(isinstance(n, ast.Name) and not n.id.isupper() for n in parts):
                    yield node.lineno


def test_stack_compiles_no_runtime_pattern_with_re():
    violations = [
        f"{path.relative_to(STACK)}:{line}"
        for path in STACK.rglob("*.py")
        for line in dynamic_patterns(path.read_text())
    ]

    assert violations == [], "use zerostate.stack.patterns for user-supplied patterns"


@pytest.mark.parametrize(
    ("source", "lines"),
    [
        ("re.compile(text)", [1]),
        ("re.sub(f'^{self.pattern}', '', value)", [1]),
        ("re.search(pattern=text, string=value)", [1]),
        ("from re import compile", [1]),
        ("re.split(rf'{_TERM.pattern}+', value)", []),
    ],
)
def test_dynamic_patterns_are_detected(source, lines):
    assert list(dynamic_patterns(source)) == lines
