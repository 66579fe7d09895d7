"""The decision whether a distribution works without its native code."""

import pytest

from zerostate.execution.python.distributions import Distribution

GUARDED = "try: from .{} import f\nexcept ImportError: {}".format


@pytest.mark.parametrize(
    ("sources", "is_needed"),
    [
        ({"__init__.py": GUARDED("_core", "pass")}, False),
        ({"__init__.py": GUARDED("c", "pass"), "c.py": "import shop._core"}, False),
        ({"__init__.py": "from . import _core", "_core.py": ""}, False),
        ({"__init__.py": ""}, True),
        ({"image.py": GUARDED("_core", "raise")}, True),
        (
            {"__init__.py": "from . import _core", "a.py": GUARDED("_core", "pass")},
            True,
        ),
        ({"__init__.py": GUARDED("_core", "pass"), "other.so": ""}, True),
        ({"image.py": "from . import _core\n" + GUARDED("_core", "pass")}, True),
    ],
)
def test_native_code_is_needed_unless_each_extension_has_fallback(
    tmp_path, sources, is_needed
):
    for name, source in {**sources, "_core.abi3.so": ""}.items():
        (tmp_path / name).write_text(source)
    files = {f"shop/{path.name}": path for path in tmp_path.iterdir()}

    assert Distribution(tmp_path, files).needs_native_code == is_needed
