"""The task manifest: module, arguments, resource limits and price terms."""

import hashlib
import json
from typing import Annotated, Any, Final, Literal, Self, final

from pydantic import (
    BaseModel,
    ConfigDict,
    Field,
    StringConstraints,
    ValidationError,
    WithJsonSchema,
    field_validator,
    model_validator,
)

from zerostate._base.settings_file import did_you_mean
from zerostate.errors import ManifestError
from zerostate.evidence.receipt import OUTCOME_OK
from zerostate.execution.manifest_constants import MAX_ARGUMENT_CHARS, MAX_VARIABLES
from zerostate.units import Minor

MAX_MANIFEST_BYTES: Final = 16 << 10
"""Maximum manifest size; a manifest must fit in a gossip message."""

MAX_PROBLEMS: Final = 20
"""Maximum number of problems listed in one error."""

COMMAND: Final = "_start"
"""Entry point of a WASI command, which uses the standard streams for input and output."""

ALLOCATOR: Final = "alloc"
"""The export that allocates the input buffer for a byte function."""

RESERVED_EXPORTS: Final = frozenset({ALLOCATOR, "memory", "_initialize"})
"""Exports with a reserved meaning, which cannot be entry points."""

LATER_FIELDS: Final = ("env", "files")
"""Fields that the earliest peer versions do not support."""

GIGAFUEL: Final = 1_000_000_000
"""The amount of fuel that `PriceTerms.per_gigafuel` prices; about one CPU second."""

MAX_AMOUNT: Final = 2**63 - 1
"""The largest amount that fits in a receipt, in the smallest currency unit."""

Rate = Literal["none", "base", "metered"]
"""The charge for a failed task.

- ``none``: no charge.
- ``base``: the base price only.
- ``metered``: the price of a successful run with the fuel billed in the receipt.
"""

_MIB: Final = 1 << 20

MAX_OUTPUT_BYTES: Final = 64 * _MIB
"""Maximum output size."""

MIN_MEMORY_BYTES: Final = 64 << 10
"""Minimum memory limit: one WebAssembly page."""

MAX_MEMORY_BYTES: Final = 1 << 30
"""Maximum memory limit; it fits within a worker's own limit."""

MAX_WALL_S: Final = 86_400
"""Maximum wall-clock limit: a day, about as long as the maximum fuel lasts."""

_Name = Annotated[str, StringConstraints(pattern=r"^[a-z0-9][a-z0-9._-]{0,63}$")]
_Version = Annotated[
    str, StringConstraints(pattern=r"^[0-9A-Za-z][0-9A-Za-z.+-]{0,31}$")
]
_Sha256 = Annotated[str, StringConstraints(pattern=r"^[0-9a-f]{64}$")]
_Argument = Annotated[
    str, StringConstraints(max_length=MAX_ARGUMENT_CHARS, pattern=r"^[^\x00]*$")
]
_VariableName = Annotated[str, StringConstraints(pattern=r"^[^=\x00]{1,256}$")]
_Environment = Annotated[
    dict[_VariableName, _Argument],
    Field(max_length=MAX_VARIABLES),
    WithJsonSchema(
        {
            "type": "object",
            "maxProperties": MAX_VARIABLES,
            "propertyNames": {"pattern": r"^[^=\x00]{1,256}$"},
            "additionalProperties": {
                "type": "string",
                "maxLength": MAX_ARGUMENT_CHARS,
                "pattern": r"^[^\x00]*$",
            },
        }
    ),
]
_EntryPoint = Annotated[
    str,
    StringConstraints(pattern=r"^[A-Za-z_][A-Za-z0-9_.-]{0,63}$"),
    WithJsonSchema(
        {
            "type": "string",
            "pattern": r"^[A-Za-z_][A-Za-z0-9_.-]{0,63}$",
            "not": {"enum": sorted(RESERVED_EXPORTS)},
        }
    ),
]
_Amount = Annotated[int, Field(ge=0, le=MAX_AMOUNT)]


class _StrictModel(BaseModel):
    """Base model that rejects unknown fields and never coerces types."""

    model_config = ConfigDict(
        frozen=True,
        strict=True,
        extra="forbid",
        allow_inf_nan=False,
        use_attribute_docstrings=True,
    )


@final
class Limits(_StrictModel):
    """Resource limits at which the module is stopped."""

    fuel: int = Field(default=10 * GIGAFUEL, ge=1, le=100_000 * GIGAFUEL)
    """Fuel budget; one unit is about one instruction."""

    memory_bytes: int = Field(
        default=64 * _MIB, ge=MIN_MEMORY_BYTES, le=MAX_MEMORY_BYTES
    )
    """Maximum size of linear memory."""

    wall_s: float = Field(default=30.0, gt=0, le=MAX_WALL_S)
    """Maximum wall-clock run time in seconds."""

    output_bytes: int = Field(default=_MIB, ge=0, le=MAX_OUTPUT_BYTES)
    """Maximum size of standard output, plus the return value of a byte function.

    With files, all created or modified files also count, at any point during the run.
    """

    stack_bytes: int = Field(default=512 << 10, ge=16 << 10, le=_MIB)
    """Size of the engine's call stack. C programs have a second stack in linear memory."""


@final
class FailureTerms(_StrictModel):
    """Charges for failures caused by the module; by default they are free.

    Each field names an outcome. Other failures, such as an invalid module or an
    executor fault, are always free.
    """

    exit_code: Rate = "none"
    """The module exited with a non-zero code."""

    trap: Rate = "none"
    """The module trapped. Its usage is unknown, so metered bills the full fuel budget."""

    out_of_fuel: Rate = "none"
    """The module exhausted its fuel."""

    memory_limit: Rate = "none"
    """The module exceeded its memory limit. After a trap, metered bills the full budget."""

    output_limit: Rate = "none"
    """The module exceeded its output limit. Metered bills the full fuel budget."""

    deadline: Rate = "none"
    """The module exceeded its wall-clock limit.

    Metered bills the full fuel budget if the module started. This outcome depends on
    the executor's speed and cannot be verified later.
    """

    def rate(self, outcome: str) -> Rate:
        """Return the rate for `outcome`; ``none`` if it is not a billable outcome."""
        # `outcome` is untrusted, so only field names may reach getattr().
        rate: Rate = getattr(self, outcome) if outcome in _PAYABLE else "none"
        return rate


_PAYABLE: Final = frozenset(FailureTerms.model_fields)


@final
class PriceTerms(_StrictModel):
    """The price of a task, in the smallest currency unit."""

    base: _Amount
    """Fixed price of a successful run."""

    per_gigafuel: _Amount
    """Price per billion units of fuel, charged pro rata."""

    max_total: _Amount
    """Cap on the total price, for any outcome."""

    on_failure: FailureTerms = FailureTerms()
    """Charges for a failed task."""

    @model_validator(mode="after")
    def _base_is_within_the_cap(self) -> Self:
        if self.base > self.max_total:
            raise ValueError(
                f"base ({self.base:,}) exceeds max_total ({self.max_total:,})"
            )
        return self

    def price(self, fuel_used: int, outcome: str = OUTCOME_OK) -> Minor:
        """Return the price of a run that used `fuel_used` and ended with `outcome`.

        The fuel charge is rounded up and the sum is capped at `max_total`. Only integer
        arithmetic is used, so anyone with the manifest and the receipt gets the same
        result.

        Args:
            fuel_used: The fuel billed in the receipt.
            outcome: ``ok``, or the code of the failure.

        Raises:
            ValueError: `fuel_used` is negative.
        """
        if fuel_used < 0:
            raise ValueError(f"fuel_used must be non-negative, got {fuel_used}")
        rate = self.rate(outcome)
        if rate == "none":
            return Minor(0)
        for_fuel = self.fuel_price(fuel_used) if rate == "metered" else 0
        return Minor(min(self.base + for_fuel, self.max_total))

    def rate(self, outcome: str) -> Rate:
        """Return the rate for ``ok``, or for the code of a failure."""
        return "metered" if outcome == OUTCOME_OK else self.on_failure.rate(outcome)

    def fuel_price(self, fuel_used: int) -> int:
        """Return the charge for fuel, rounded up, before `max_total` applies."""
        return -(-self.per_gigafuel * fuel_used // GIGAFUEL)


@final
class Manifest(_StrictModel):
    """One task's module, arguments, limits and terms."""

    name: _Name
    """Display name, also passed to the module as ``argv[0]``."""

    version: _Version
    """Version of the module; informational only."""

    module_sha256: _Sha256
    """SHA-256 of the module, in hex."""

    entry_point: _EntryPoint = COMMAND
    """The function to call: a WASI command's ``_start``, or an exported byte function (docs/network/writing-tasks.md).
    """

    args: tuple[_Argument, ...] = Field(default=(), max_length=64)
    """Command-line arguments after ``argv[0]``."""

    env: _Environment = {}
    """Environment variables."""

    files: bool = False
    """Whether the module has a file system.

    Input and output are then bundles of files plus standard input or output
    (docs/network/writing-tasks.md).
    """

    seed_version: int = Field(default=1, ge=1, le=2)
    """What determines the random bytes: the module and the input, and with 2 also the
    arguments and the environment.
    """

    limits: Limits = Limits()
    """Resource limits."""

    price: PriceTerms
    """Price terms."""

    capabilities: tuple[_Name, ...] = Field(
        default=("wasm",), min_length=1, max_length=16
    )
    """Capabilities that the executor must offer."""

    @field_validator("entry_point")
    @classmethod
    def _entry_point_is_not_reserved(cls, name: str) -> str:
        if name in RESERVED_EXPORTS:
            raise ValueError(f"{name} is a reserved export; choose another entry point")
        return name

    @classmethod
    def parse(cls, data: bytes) -> Self:
        """Parse and validate a JSON manifest.

        Raises:
            ManifestError: Lists every problem, each as ``field: problem``.
        """
        if len(data) > MAX_MANIFEST_BYTES:
            raise ManifestError(
                f"manifest: size {len(data)} exceeds the limit of "
                f"{MAX_MANIFEST_BYTES} bytes"
            )
        try:
            return cls.model_validate_json(data)
        except ValidationError as exc:
            raise ManifestError(*_problems(exc)) from exc

    def canonical_bytes(self) -> bytes:
        """Serialise the manifest as canonical JSON for hashing.

        The encoding has sorted keys and no whitespace, and is ASCII. `LATER_FIELDS` and
        `seed_version` are omitted at their defaults, because stored receipts have the hash of that form.
        """
        document = self.model_dump(mode="json")
        for name in LATER_FIELDS:
            if not document[name]:
                del document[name]
        if self.seed_version == 1:
            del document["seed_version"]
        return json.dumps(document, sort_keys=True, separators=(",", ":")).encode(
            "ascii"
        )

    def seed(self, input_sha256: bytes) -> bytes:
        """Return the seed of the module's random bytes, which is the same in a rerun."""
        data = bytes.fromhex(self.module_sha256) + input_sha256
        if self.seed_version > 1:
            data += json.dumps([self.args, sorted(self.env.items())]).encode()
        return hashlib.sha256(data).digest()

    def sha256(self) -> str:
        """Return the hash of `canonical_bytes`, in hex.

        A receipt records the hash of the bytes that the executor received. The two
        match if the manifest was sent as `canonical_bytes`.
        """
        return hashlib.sha256(self.canonical_bytes()).hexdigest()


def load_manifest(data: bytes) -> Manifest:
    """Return the manifest in `data`; see `Manifest.parse`.

    Raises:
        ManifestError: Lists every problem.
    """
    return Manifest.parse(data)


def manifest_schema() -> dict[str, Any]:
    """Return the published JSON Schema (draft 2020-12) of a manifest.

    The schema cannot express that ``price.base`` must not exceed ``price.max_total``.
    """
    return {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        **Manifest.model_json_schema(),
    }


def _problems(exc: ValidationError) -> list[str]:
    details = exc.errors(include_url=False, include_context=False, include_input=False)
    return [_problem(error) for error in details[:MAX_PROBLEMS]]


def _problem(error: Any) -> str:  # noqa: ANN401  # pydantic_core.ErrorDetails is not exported by pydantic
    location = ".".join(str(part)[:64] for part in error["loc"]) or "manifest"
    match error["type"]:
        case "extra_forbidden":
            text = _unknown_field(*error["loc"])
        case "missing":
            text = "is missing"
        case _:
            text = str(error["msg"]).removeprefix("Value error, ")
    return f"{location}: {text}"


def _unknown_field(*location: str) -> str:
    *parents, name = location
    model: Any = Manifest
    for parent in parents:
        model = model.model_fields[parent].annotation
    return f"unknown field{did_you_mean(name[:64], model.model_fields)}"
