import pytest

from zerostate.telemetry.program.handler_search import similar_handlers

SOURCE = """
class Service:
    def __init__(self): pass
    @property
    def size(self): pass
    def stock(self): return self.lookup()
    def lookup(self): pass
    async def value(self): pass
def forecast(): parse()
def parse(): pass
if True:
    def convert(): pass
def poll():
    while True: pass
def main():
    def opened(): pass
    def closed(): pass
"""


@pytest.mark.parametrize(
    ("function", "others"),
    [
        ("forecast", ["convert"]),
        ("Service.stock", ["Service.value"]),
        ("main.opened", ["main.closed"]),
        ("parse", []),
    ],
)
def test_similar_handlers_are_uncalled_functions_of_the_same_scope(
    function, others, tmp_path
):
    (path := tmp_path / "bot.py").write_text(SOURCE)

    assert similar_handlers(str(path), function) == others


def test_file_that_has_become_invalid_has_no_handlers(tmp_path):
    (path := tmp_path / "bot.py").write_text("def forecast(:")

    assert similar_handlers(str(path), "forecast") == []
