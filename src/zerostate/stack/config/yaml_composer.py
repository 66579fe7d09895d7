"""Composition of YAML text into a node tree, with merge keys resolved."""

from typing import Final

import yaml
from typing_extensions import override

MAX_NODES: Final = 1_000_000
"""Size limit of a tree after its aliases are expanded."""

_MERGE: Final = "tag:yaml.org,2002:merge"
_NULL: Final = "tag:yaml.org,2002:null"


class Loader(yaml.SafeLoader):
    """PyYAML's loader, extended to valid YAML that it rejects.

    It is the pure-Python one, which is slower, because the C loader has no recursion limit.
    """

    @override
    def scan_to_next_token(self) -> None:
        """Also skip tabs, except in the indentation of block content."""
        super().scan_to_next_token()
        while self.peek() == "\t":
            length = self._blanks()
            line = self.buffer[self.pointer - self.column : self.pointer]
            is_content = self.peek(length) not in "#\0\r\n"
            if is_content and not self.flow_level and not line.strip():
                return
            self.forward(length)
            super().scan_to_next_token()

    @override
    def scan_plain_spaces(self, indent: int, start_mark: yaml.Mark) -> list[str] | None:
        """Also accept tabs between the words of a plain scalar."""
        length = self._blanks()
        blanks = self.prefix(length)
        if "\t" in blanks:
            self.forward(length)
            if self.peek() not in "\r\n":
                return [blanks]
        return super().scan_plain_spaces(indent, start_mark)

    @override
    def compose_node(
        self, parent: yaml.Node | None, index: yaml.Node | int | None
    ) -> yaml.Node:
        """Allow an anchor to be redefined."""
        if not self.check_event(yaml.AliasEvent):
            self.anchors.pop(self.peek_event().anchor, None)  # type: ignore[no-untyped-call]  # PyYAML's stubs
        return super().compose_node(parent, index)

    def _blanks(self) -> int:
        length = 0
        while self.peek(length) in " \t":
            length += 1
        return length


def compose(text: str) -> yaml.Node | None:
    """Return the tree of the only non-empty document in `text`.

    Raises:
        YAMLError: The text is malformed, or its aliases are recursive or expand too far.
        RecursionError: The text is nested too deeply.
    """
    documents: list[yaml.Node] = [
        node for node in yaml.compose_all(text, Loader=Loader) if node.tag != _NULL
    ]
    if not documents:
        return None
    if len(documents) > 1:
        raise _error(documents[1], "expected a single document")
    _resolve(documents[0], {})
    return documents[0]


def _resolve(node: yaml.Node, sizes: dict[yaml.Node, int]) -> int:
    """Resolve the merge keys below `node`, and return its expanded size."""
    if node in sizes:
        if not sizes[node]:
            raise _error(node, "an alias refers to the node that contains it")
        return sizes[node]
    sizes[node] = 0
    children = node.value if isinstance(node, yaml.SequenceNode) else []
    if isinstance(node, yaml.MappingNode):
        children = [child for pair in node.value for child in pair]
    sizes[node] = 1 + sum(_resolve(child, sizes) for child in children)
    if sizes[node] > MAX_NODES:
        raise _error(node, f"aliases expand to more than {MAX_NODES:,} values")
    if isinstance(node, yaml.MappingNode):
        _merge(node)
    return sizes[node]


def _merge(mapping: yaml.MappingNode) -> None:
    """Replace ``<<`` with the entries that it names. Explicit and earlier entries win."""
    sources = [
        source
        for key, value in mapping.value
        if key.tag == _MERGE
        for source in (value.value if isinstance(value, yaml.SequenceNode) else [value])
    ]
    mapping.value = [pair for pair in mapping.value if pair[0].tag != _MERGE]
    for source in sources:
        if not isinstance(source, yaml.MappingNode):
            raise _error(source, "<< requires a mapping or a list of mappings")
        present = {_name(key) for key, _ in mapping.value}
        mapping.value += [
            pair for pair in source.value if _name(pair[0]) not in present
        ]


def _name(key: yaml.Node) -> object:
    return key.value if isinstance(key, yaml.ScalarNode) else key


def _error(node: yaml.Node, problem: str) -> yaml.MarkedYAMLError:
    return yaml.MarkedYAMLError(problem=problem, problem_mark=node.start_mark)
