"""Error numbers of WASI preview 1, and the exception that carries one."""

from typing import Final, final

SUCCESS: Final = 0
BADF: Final = 8
BUSY: Final = 10
EXIST: Final = 20
FAULT: Final = 21
ILSEQ: Final = 25
INVAL: Final = 28
ISDIR: Final = 31
MFILE: Final = 33
NAMETOOLONG: Final = 37
NOENT: Final = 44
NOSPC: Final = 51
NOTDIR: Final = 54
NOTEMPTY: Final = 55
NOTSUP: Final = 58
SPIPE: Final = 70


@final
class WasiError(Exception):
    """Error that makes a host function return `errno`. Must be raised before any side effect."""

    def __init__(self, errno: int) -> None:
        super().__init__(errno)
        self.errno = errno
