from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class TaskOffer(_message.Message):
    __slots__ = ("task_id", "guild_id", "manifest", "input_sha256", "module_bytes", "input_bytes", "asks_again")
    TASK_ID_FIELD_NUMBER: _ClassVar[int]
    GUILD_ID_FIELD_NUMBER: _ClassVar[int]
    MANIFEST_FIELD_NUMBER: _ClassVar[int]
    INPUT_SHA256_FIELD_NUMBER: _ClassVar[int]
    MODULE_BYTES_FIELD_NUMBER: _ClassVar[int]
    INPUT_BYTES_FIELD_NUMBER: _ClassVar[int]
    ASKS_AGAIN_FIELD_NUMBER: _ClassVar[int]
    task_id: str
    guild_id: str
    manifest: bytes
    input_sha256: bytes
    module_bytes: int
    input_bytes: int
    asks_again: bool
    def __init__(self, task_id: _Optional[str] = ..., guild_id: _Optional[str] = ..., manifest: _Optional[bytes] = ..., input_sha256: _Optional[bytes] = ..., module_bytes: _Optional[int] = ..., input_bytes: _Optional[int] = ..., asks_again: bool = ...) -> None: ...

class TaskBid(_message.Message):
    __slots__ = ("task_id", "refusal", "price_base", "price_per_gigafuel", "price_max_total", "tasks_ahead", "valid_ms", "has_room")
    TASK_ID_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    PRICE_BASE_FIELD_NUMBER: _ClassVar[int]
    PRICE_PER_GIGAFUEL_FIELD_NUMBER: _ClassVar[int]
    PRICE_MAX_TOTAL_FIELD_NUMBER: _ClassVar[int]
    TASKS_AHEAD_FIELD_NUMBER: _ClassVar[int]
    VALID_MS_FIELD_NUMBER: _ClassVar[int]
    HAS_ROOM_FIELD_NUMBER: _ClassVar[int]
    task_id: str
    refusal: str
    price_base: int
    price_per_gigafuel: int
    price_max_total: int
    tasks_ahead: int
    valid_ms: int
    has_room: bool
    def __init__(self, task_id: _Optional[str] = ..., refusal: _Optional[str] = ..., price_base: _Optional[int] = ..., price_per_gigafuel: _Optional[int] = ..., price_max_total: _Optional[int] = ..., tasks_ahead: _Optional[int] = ..., valid_ms: _Optional[int] = ..., has_room: bool = ...) -> None: ...

class TaskRequest(_message.Message):
    __slots__ = ("task_id", "guild_id", "manifest", "module_sha256", "input_sha256", "module_bytes", "input_bytes", "trace_id", "asks_again", "shared", "is_backup", "root_span_id")
    TASK_ID_FIELD_NUMBER: _ClassVar[int]
    GUILD_ID_FIELD_NUMBER: _ClassVar[int]
    MANIFEST_FIELD_NUMBER: _ClassVar[int]
    MODULE_SHA256_FIELD_NUMBER: _ClassVar[int]
    INPUT_SHA256_FIELD_NUMBER: _ClassVar[int]
    MODULE_BYTES_FIELD_NUMBER: _ClassVar[int]
    INPUT_BYTES_FIELD_NUMBER: _ClassVar[int]
    TRACE_ID_FIELD_NUMBER: _ClassVar[int]
    ASKS_AGAIN_FIELD_NUMBER: _ClassVar[int]
    SHARED_FIELD_NUMBER: _ClassVar[int]
    IS_BACKUP_FIELD_NUMBER: _ClassVar[int]
    ROOT_SPAN_ID_FIELD_NUMBER: _ClassVar[int]
    task_id: str
    guild_id: str
    manifest: bytes
    module_sha256: bytes
    input_sha256: bytes
    module_bytes: int
    input_bytes: int
    trace_id: str
    asks_again: bool
    shared: _containers.RepeatedCompositeFieldContainer[Range]
    is_backup: bool
    root_span_id: int
    def __init__(self, task_id: _Optional[str] = ..., guild_id: _Optional[str] = ..., manifest: _Optional[bytes] = ..., module_sha256: _Optional[bytes] = ..., input_sha256: _Optional[bytes] = ..., module_bytes: _Optional[int] = ..., input_bytes: _Optional[int] = ..., trace_id: _Optional[str] = ..., asks_again: bool = ..., shared: _Optional[_Iterable[_Union[Range, _Mapping]]] = ..., is_backup: bool = ..., root_span_id: _Optional[int] = ...) -> None: ...

class Range(_message.Message):
    __slots__ = ("offset", "size_bytes", "sha256")
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    SHA256_FIELD_NUMBER: _ClassVar[int]
    offset: int
    size_bytes: int
    sha256: bytes
    def __init__(self, offset: _Optional[int] = ..., size_bytes: _Optional[int] = ..., sha256: _Optional[bytes] = ...) -> None: ...

class TaskAccept(_message.Message):
    __slots__ = ("task_id", "in_pieces", "offset", "cached", "workers")
    TASK_ID_FIELD_NUMBER: _ClassVar[int]
    IN_PIECES_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    CACHED_FIELD_NUMBER: _ClassVar[int]
    WORKERS_FIELD_NUMBER: _ClassVar[int]
    task_id: str
    in_pieces: bool
    offset: int
    cached: _containers.RepeatedCompositeFieldContainer[Range]
    workers: int
    def __init__(self, task_id: _Optional[str] = ..., in_pieces: bool = ..., offset: _Optional[int] = ..., cached: _Optional[_Iterable[_Union[Range, _Mapping]]] = ..., workers: _Optional[int] = ...) -> None: ...

class TaskCancel(_message.Message):
    __slots__ = ("task_id",)
    TASK_ID_FIELD_NUMBER: _ClassVar[int]
    task_id: str
    def __init__(self, task_id: _Optional[str] = ...) -> None: ...

class TaskInput(_message.Message):
    __slots__ = ("module", "input", "piece")
    MODULE_FIELD_NUMBER: _ClassVar[int]
    INPUT_FIELD_NUMBER: _ClassVar[int]
    PIECE_FIELD_NUMBER: _ClassVar[int]
    module: bytes
    input: bytes
    piece: bytes
    def __init__(self, module: _Optional[bytes] = ..., input: _Optional[bytes] = ..., piece: _Optional[bytes] = ...) -> None: ...

class TaskResult(_message.Message):
    __slots__ = ("task_id", "outcome", "message", "output", "receipt", "stderr", "stdout", "is_piece", "offset", "is_compiling")
    TASK_ID_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_FIELD_NUMBER: _ClassVar[int]
    STDERR_FIELD_NUMBER: _ClassVar[int]
    STDOUT_FIELD_NUMBER: _ClassVar[int]
    IS_PIECE_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    IS_COMPILING_FIELD_NUMBER: _ClassVar[int]
    task_id: str
    outcome: str
    message: str
    output: bytes
    receipt: bytes
    stderr: bytes
    stdout: bytes
    is_piece: bool
    offset: int
    is_compiling: bool
    def __init__(self, task_id: _Optional[str] = ..., outcome: _Optional[str] = ..., message: _Optional[str] = ..., output: _Optional[bytes] = ..., receipt: _Optional[bytes] = ..., stderr: _Optional[bytes] = ..., stdout: _Optional[bytes] = ..., is_piece: bool = ..., offset: _Optional[int] = ..., is_compiling: bool = ...) -> None: ...

class ReceiptShown(_message.Message):
    __slots__ = ("receipt",)
    RECEIPT_FIELD_NUMBER: _ClassVar[int]
    receipt: bytes
    def __init__(self, receipt: _Optional[bytes] = ...) -> None: ...

class ReceiptSeen(_message.Message):
    __slots__ = ("statement",)
    STATEMENT_FIELD_NUMBER: _ClassVar[int]
    statement: bytes
    def __init__(self, statement: _Optional[bytes] = ...) -> None: ...

class Ack(_message.Message):
    __slots__ = ("duplicate",)
    DUPLICATE_FIELD_NUMBER: _ClassVar[int]
    duplicate: bool
    def __init__(self, duplicate: bool = ...) -> None: ...
