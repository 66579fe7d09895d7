"""Manifests in envelopes signed by the requester.

As with all evidence, signatures and hashes cover the bytes as received.
"""

import hashlib
from functools import lru_cache
from typing import Final

from zerostate.errors import EnvelopeError, ManifestError
from zerostate.evidence.envelope import SignedEnvelope, seal, unseal
from zerostate.evidence.identity import Identity
from zerostate.execution.manifest import MAX_MANIFEST_BYTES, Manifest, load_manifest
from zerostate.ids import PeerId

DOMAIN: Final = "zerostate-manifest"
"""Signing domain, which prevents reuse of a manifest's signature in other protocols."""

PAYLOAD_TYPE: Final = b"/zerostate/manifest/1"
"""Versioned payload type of a manifest's envelope."""

MAX_SEALED_BYTES: Final = MAX_MANIFEST_BYTES + 256
"""Maximum size of a sealed manifest; the envelope adds 137 bytes."""

MAX_CACHED: Final = 64
"""Number of verified manifests that are memoised."""


def seal_manifest(identity: Identity, manifest: Manifest) -> bytes:
    """Return `manifest` in an envelope signed by `identity`, its requester.

    The result is deterministic, so equal manifests have equal hashes in receipts.

    Raises:
        ManifestError: The manifest exceeds `MAX_MANIFEST_BYTES`.
    """
    payload = manifest.canonical_bytes()
    if len(payload) > MAX_MANIFEST_BYTES:
        raise ManifestError(
            f"manifest: size {len(payload)} exceeds the limit of "
            f"{MAX_MANIFEST_BYTES} bytes"
        )
    return seal_document(identity, payload)


def seal_document(identity: Identity, document: bytes) -> bytes:
    """Seal a raw JSON manifest without validating it; `open_manifest` validates it."""
    return seal(identity, domain=DOMAIN, payload_type=PAYLOAD_TYPE, payload=document)


# Each peer opens a task's manifest several times.
@lru_cache(maxsize=MAX_CACHED)
def open_manifest(data: bytes, *, requester: PeerId) -> Manifest:
    """Return the manifest in the envelope `data`, signed by `requester`.

    Raises:
        ManifestError: Lists every problem: the size, a malformed envelope, an invalid
            signature, a wrong signer, or invalid fields.
    """
    if len(data) > MAX_SEALED_BYTES:
        raise ManifestError(
            f"manifest: the envelope has {len(data)} bytes; the limit is {MAX_SEALED_BYTES}"
        )
    try:
        envelope = unseal(data, domain=DOMAIN, payload_type=PAYLOAD_TYPE)
    except EnvelopeError as exc:
        raise ManifestError(f"signature: {exc}") from exc
    problems = _signer_problems(envelope, requester)
    try:
        manifest = load_manifest(envelope.payload)
    except ManifestError as exc:
        raise ManifestError(*problems, *exc.problems) from exc
    if problems:
        raise ManifestError(*problems)
    return manifest


def is_sealed(data: bytes) -> bool:
    """Return whether `data` looks like an envelope rather than plain JSON.

    An envelope starts with the tag of field 1 and its length, 36, which is never valid
    JSON.
    """
    return not data.lstrip(b" \t\r\n").startswith((b"{", b"["))


def manifest_sha256(data: bytes) -> str:
    """Return the hex SHA-256 of the manifest as received, which the receipt records."""
    return hashlib.sha256(data).hexdigest()


def _signer_problems(envelope: SignedEnvelope, requester: PeerId) -> list[str]:
    if envelope.author == requester:
        return []
    return [f"signature: signed by {envelope.author}, but the requester is {requester}"]
