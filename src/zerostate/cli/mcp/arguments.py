"""Validation of MCP tool arguments, and the filters that the tools share."""

import re
from typing import Any, Final, final

from mcp.server import MCPServer
from mcp.server.mcpserver import Context
from mcp.server.mcpserver.exceptions import ToolError
from mcp_types import CallToolResult, InputRequiredResult, Tool
from typing_extensions import override

from zerostate._base.settings_file import did_you_mean
from zerostate.trace_analysis.reading.service_names import (
    environment_condition,
    spelling_condition,
)

_COMMENT: Final = r"//[^\n]*|/\*.*?\*/"
_OPAQUE: Final = rf'"(?:[^"\\]|\\.)*"|`[^`]*`|{_COMMENT}'
"""The parts of a TraceQL query in which a brace has no meaning."""

_SPAN_FILTER: Final = re.compile(
    rf"{_OPAQUE}|\{{((?:{_OPAQUE}|[^{{}}])*+)\}}", re.DOTALL
)


@final
class StrictServer(MCPServer):
    """An MCP server that rejects unknown arguments of any tool.

    The SDK ignores them, so a caller would take an unfiltered result for a filtered one.
    """

    @override
    async def list_tools(self) -> list[Tool]:
        tools = await super().list_tools()
        for tool in tools:
            tool.input_schema = tool.input_schema | {"additionalProperties": False}
        return tools

    @override
    async def call_tool(
        self,
        name: str,
        arguments: dict[str, Any],
        context: Context[Any, Any] | None = None,
    ) -> CallToolResult | InputRequiredResult:
        for tool in await self.list_tools():
            known = list(tool.input_schema.get("properties", ()))
            if tool.name == name and (unknown := sorted(arguments.keys() - known)):
                raise ToolError(
                    f"{name} does not accept {', '.join(unknown)}; its arguments are "
                    f"{', '.join(known) or 'none'}{did_you_mean(unknown[0], known)}"
                )
        return await super().call_tool(name, arguments, context)


def restrict(traceql: str, service: str, environment: str) -> str:
    """Restrict each span filter of a TraceQL query to a service and an environment.

    An empty query selects all spans. `service` is a name or ``namespace/name``.
    """
    terms = [spelling_condition(service)] if service else []
    if environment:
        terms.append(environment_condition(environment))

    def add_terms(match: re.Match[str]) -> str:
        condition = match[1]
        if condition is None:  # a string or a comment outside any filter
            return match[0]
        is_empty = not re.sub(_COMMENT, "", condition, flags=re.DOTALL).strip()
        conditions = terms if is_empty else [f"({condition})", *terms]
        return "{" + " && ".join(conditions) + "}"

    return _SPAN_FILTER.sub(add_terms, traceql.strip() or "{}") if terms else traceql
