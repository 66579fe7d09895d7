"""The search for the modules beside a script."""

import zipfile

import pytest

from zerostate.execution.python import local_modules

BESIDE = {
    "report.py": "import shop.tax\nif __name__ == '__main__': import secret",
    "shop/__init__.py": "",
    "shop/tax.py": "from . import rates\nfrom .rates import VAT",
    "shop/rates.py": "import shop.tax",
    "shop/unused.py": "",
    "plugins/a.py": "",
    "secret.py": "",
    "csv.py": "",
    "tqdm.py": "",
    "needy.py": "import gone",
    "bootstrap.py": "import sys; sys.modules['gone'] = sys",
}
SHOP = {"shop/__init__.py", "shop/tax.py", "shop/rates.py"}


@pytest.fixture
def find(tmp_path):
    def find(source, given=(), dependency=b""):
        for name, text in {**BESIDE, "main.py": source}.items():
            (tmp_path / name).parent.mkdir(exist_ok=True)
            (tmp_path / name).write_text(text)
        files = {name: tmp_path / name for name in ("main.py", *given)}
        packages = {".packages/tqdm/__init__.py": memoryview(dependency)}
        return local_modules.find_modules("main.py", files, packages)

    return find


@pytest.mark.parametrize(
    ("source", "files"),
    [
        ("import report", {"report.py", *SHOP}),
        ("def f():\n from shop import tax", SHOP),
        ("from plugins import a", {"plugins/a.py"}),
        ("importlib.import_module('plugins.a')", {"plugins/a.py"}),
        ("from shop import (\n tax)\nsyntax of a later version", SHOP),
        ("try: import shop.tax\nexcept ImportError: sys.exit(1)", SHOP),
        ("if __name__ == '__main__': import shop.tax", SHOP),
        ("def f(): return import_module('shop.tax').VAT", SHOP),
        ("def f(\n a\n):\n import shop.tax\nlater syntax", SHOP),
        ("if __name__ == '__main__':\n import shop.tax\nlater syntax", SHOP),
        pytest.param(f"import shop.tax\nif a{'+a' * 400}: pass", SHOP, id="deep"),
        ("import csv, tqdm, main", set()),
        ("if typing.TYPE_CHECKING: import secret", set()),
        ("from .. import secret\n'import secret'", set()),
    ],
)
def test_search_adds_only_imported_files(find, source, files):
    found = find(source)

    assert (set(found.files), found.missing) == (files, {})


def test_search_follows_given_module(find):
    assert set(find("import report", ["report.py"]).files) == SHOP


def test_search_does_not_shadow_given_module_in_another_directory(find):
    assert not find("import report", ["vendor/report.py"]).files


def test_optional_module_is_named_but_not_added(find):
    found = find("try: import secret, gone\nexcept ImportError: pass")

    assert (found.files, found.omitted, found.missing) == ({}, {"secret.py"}, {})


def test_module_beyond_limit_is_named_but_not_added(find, monkeypatch):
    monkeypatch.setattr(local_modules, "MAX_MODULES", 1)

    assert find("import shop, secret").omitted == {"secret.py"}


@pytest.mark.parametrize(
    "source",
    [
        "'A docstring.'\nimport cgi, tqdm, report, gone.part",
        "import needy",
        "WORD = re.compile('a')\ndef f(): pass\nfrom gone import a",
    ],
)
def test_missing_leading_import_is_fatal(find, source):
    assert find(source).fatal == "gone"


@pytest.mark.parametrize(
    ("source", "is_reported"),
    [
        ("def f(): import gone", True),
        ("def f(): import needy", True),
        ("import bootstrap, gone", True),
        ("unpack()\nimport gone", True),
        ("@run\ndef f(): pass\nimport gone", True),
        ("if os.name == 'nt': import gone", False),
        ("with suppress(ImportError): import gone", False),
        ("try: import tomllib\nexcept ImportError: import gone", False),
    ],
)
def test_missing_import_that_may_not_fail_is_not_fatal(find, source, is_reported):
    found = find(source)

    assert (found.fatal, "gone" in found.missing) == (None, is_reported)


def test_import_that_archive_or_dependency_may_provide_is_not_fatal(find, tmp_path):
    zipfile.ZipFile(tmp_path / "library", "w").close()

    assert not find("import gone", ["library"]).fatal
    assert not find("import tqdm, gone", dependency=b"sys.modules['gone'] = a").fatal


def test_missing_import_of_optional_given_module_is_not_fatal(find):
    found = find("try: import needy\nexcept ImportError: pass", ["needy.py"])

    assert (found.fatal, found.missing) == (None, {})


@pytest.mark.parametrize(
    "source",
    [
        "if sys.platform != 'wasi': import secret",
        "def f():\n if os.path.exists('secret.py'): import secret",
        "find_spec('secret') and import_module('secret')",
        "a = import_module('secret') if b else None",
        "try: import gone\nexcept ImportError: pass\nelse: import secret",
        "try:\n import secret\nexcept ImportError: pass\nlater syntax",
        "try: import secret\nexcept ImportError: pass\nlater syntax",
        "if a:\n def f():\n  import secret\nlater syntax",
    ],
)
def test_guarded_module_is_named_but_not_added(find, source):
    found = find(source)

    assert (found.files, found.omitted) == ({}, {"secret.py"})


def test_search_follows_given_module_whose_first_import_is_guarded(find, tmp_path):
    (tmp_path / "first.py").write_text("if a: import report")

    found = find("import first, report", ["first.py", "report.py"])

    assert (set(found.files), found.omitted) == (SHOP, set())


def test_shadowed_module_is_named_but_not_added(find):
    found = find("import csv, json, tqdm, report", ["corpus/report.py"])

    assert (found.files, found.omitted) == ({}, {"csv.py", "tqdm.py", "report.py"})
    assert not find("import csv", ["csv.py"]).omitted


def test_init_file_of_given_module_is_named_but_not_added(find):
    found = find("import shop.unused", ["shop/unused.py"])

    assert (found.files, found.omitted) == ({}, {"shop/__init__.py"})
