"""Checks for configurations that let secrets bypass redaction."""

from collections.abc import Callable, Iterable, Iterator, Sequence

from zerostate.stack.pipelines.components import Component, Pipeline
from zerostate.stack.pipelines.processors.attributes import (
    AttributesSettings,
    ResourceSettings,
)
from zerostate.stack.pipelines.processors.redaction import (
    RedactionRules,
    RedactionSettings,
)
from zerostate.stack.pipelines.processors.transform import TransformSettings


def name_redactor(pipelines: Iterable[Pipeline]) -> Callable[[str], str]:
    """Return a function that masks the blocked values of all redaction processors.

    The function is applied to span and service names that the stack reports outside of
    any pipeline.
    """
    settings = {
        processor.id: processor.settings
        for pipeline in pipelines
        for processor in pipeline.processors
        if isinstance(processor.settings, RedactionSettings)
    }
    all_rules = [RedactionRules(redaction) for redaction in settings.values()]

    def redact(name: str) -> str:
        for rules in all_rules:
            name = rules.text(name)
        return name

    return redact


def spool_errors(pipeline: Pipeline) -> Iterator[str]:
    """Yield an error for each redaction processor that follows a spooling processor."""
    for spooling, later in _after_spool(pipeline):
        if _is_redaction(later):
            yield (
                f"pipeline {pipeline.id}: {spooling.id} would write spans to disk "
                f"before {later.id} removes their secrets; list {later.id} first"
            )


def bypass_warnings(pipelines: Sequence[Pipeline]) -> Iterator[str]:
    """Yield a warning for each exporter or spool that receives data redacted elsewhere."""
    redacted = {
        pipeline.signal
        for pipeline in pipelines
        if any(map(_is_redaction, pipeline.processors))
    }
    removing = {
        processor.id
        for pipeline in pipelines
        for processor in pipeline.processors
        if pipeline.signal != "metrics"
        and getattr(processor.settings, "removes_data", False)
    }
    for pipeline in pipelines:
        if redacted and not any(map(_is_redaction, pipeline.processors)):
            exporters = ", ".join(exporter.id for exporter in pipeline.exporters)
            yield (
                f"pipeline {pipeline.id} has no redaction processor, so its "
                f"{pipeline.signal} reach {exporters} unredacted"
            )
        if pipeline.signal == "metrics":
            for name in sorted(removing - {step.id for step in pipeline.processors}):
                yield (
                    f"pipeline {pipeline.id} lacks {name}, so attributes that it deletes "
                    "or hashes in other signals remain in metrics"
                )
        for spooling, later in _after_spool(pipeline):
            edits = later.settings
            if (
                isinstance(
                    edits, AttributesSettings | ResourceSettings | TransformSettings
                )
                and edits.removes_data
            ):
                yield (
                    f"pipeline {pipeline.id}: {spooling.id} writes spans to disk before "
                    f"{later.id} deletes or hashes attributes; list {later.id} first "
                    "if they are secret"
                )


def _is_redaction(processor: Component) -> bool:
    return isinstance(processor.settings, RedactionSettings)


def _after_spool(pipeline: Pipeline) -> Iterator[tuple[Component, Component]]:
    for index, processor in enumerate(pipeline.processors):
        if processor.kind.spooling_processor:
            for later in pipeline.processors[index + 1 :]:
                yield processor, later
