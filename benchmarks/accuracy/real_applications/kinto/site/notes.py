"""A Kinto plugin that logs a fingerprint of each changed record."""

import hashlib
import logging

from kinto.core.events import ResourceChanged

logger = logging.getLogger(__name__)


def fingerprint(text):
    return hashlib.sha256(text.encode()).hexdigest()


def audit_change(event):
    for change in event.impacted_objects:
        logger.info("Stored %s", fingerprint(change["new"].get("subtitle", "")))


def includeme(config):
    config.add_subscriber(audit_change, ResourceChanged, for_resources=("record",))
