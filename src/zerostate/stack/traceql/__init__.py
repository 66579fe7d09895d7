"""The TraceQL parser and syntax tree, independent of any storage backend."""

from zerostate.stack.traceql.parser import parse as parse
