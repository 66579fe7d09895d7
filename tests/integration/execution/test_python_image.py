"""Scripts in a pre-initialised interpreter."""

import gzip
import shutil
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from kit.processes.python_wasi import fetch_interpreter, use_local_wheels, write_wheel
from zerostate.cli.task.python_script import install_interpreter
from zerostate.execution._wasmtime.engine import CompiledModule, compile_module
from zerostate.execution._wasmtime.guest import RunInputs
from zerostate.execution._wasmtime.run import Run
from zerostate.execution.bundle import pack, unpack
from zerostate.execution.python import image
from zerostate.execution.python.image import STACK_BYTES, STEP_LIMITS
from zerostate.jobs.options import TaskOptions
from zerostate.jobs.scripts import import_hint, installed_interpreter, resolve_script

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

SHOP = {
    "__init__.py": """
import os, random
TOTAL = sum(range(1_000_000))
MODE = os.environ.get("MODE")
SETTINGS = {k: v for k, v in os.environ.items() if k.startswith("SHOP_")}
dice, loaded_dice = random.Random(), random.Random(1)
def fail():
    raise ValueError("closed")
""",
    "native.py": """
import ctypes
def backend():
    import fractions
    try:
        from . import mapped
    except ImportError:
        return "fallback"
""",
    "mapped.py": "import mmap",
    "copied.py": "import os; VARIABLES = dict(os.environ)",
    "banner.py": "print('welcome')",
    "template.py": "{% not python %}",
    "plugins/tax.py": "RATE = 7",
    "prices.txt": "3",
}


@pytest.fixture(scope="module")
def package(tmp_path_factory):
    def package(source, metadata='# /// script\n# dependencies = ["shop"]\n# ///\n'):
        Path("main.py").write_text(metadata + source)
        return resolve_script(
            TaskOptions(module=Path("main.py"), input=None, manifest=None)
        )

    directory = tmp_path_factory.mktemp("image")
    with pytest.MonkeyPatch.context() as patches:
        patches.chdir(directory)
        patches.setenv("XDG_DATA_HOME", str(directory))
        use_local_wheels(patches, directory)
        write_wheel(directory, "shop", SHOP)
        install_interpreter(str(fetch_interpreter(directory)), None)
        yield package
    shutil.rmtree(directory)


@pytest.fixture(scope="module")
def run(package):
    return runner_of(package("import shop.native; shop.native.backend()"))


@pytest.fixture(scope="module")
def run_plain(package):
    return runner_of(package("", metadata=""))


@pytest.fixture(scope="module", params=["run", "run_plain"])
def run_either(request):
    return request.getfixturevalue(request.param)


def runner_of(task):
    code = compile_module(task.module.read_bytes(), stack_bytes=STACK_BYTES)
    compiled = CompiledModule(code, stack_bytes=STACK_BYTES)
    data = {name: path.read_bytes() for name, path in task.files.items()}

    def run(source, *, args=(), env=None, files=None, seed=b"1", limits=STEP_LIMITS):
        inputs = RunInputs(
            arguments=["main", *task.args, *args],
            environment=env or {},
            data=pack(b"input", data | {"main.py": source.encode()} | (files or {})),
            has_files=True,
            seed=seed * 32,
        )
        with closing(Run(compiled, limits, inputs)) as running:
            running.instantiate("_start")
            result = running.execute()
            assert not result.trap
            return SimpleNamespace(
                exit_code=result.exit_code,
                text=(running.stdout + running.stderr).decode().strip(),
                files=unpack(running.output).files,
                fuel=running.measure().fuel_used,
            )

    return run


def test_task_does_not_repeat_imports(run):
    assert run("import shop").fuel < 10**8 < run("sum(range(1_000_000))").fuel


def test_search_by_prefix_is_repeated_for_variables_other_than_input(run):
    source = "import os, shop; print(*shop.SETTINGS, *os.environ)"

    assert run(source, env={"ZEROSTATE_INPUT": "a"}).fuel < 10**8
    assert run(source, env={"SHOP_A": "1"}).text == "SHOP_A SHOP_A"


def test_import_that_copies_environment_sees_exactly_the_variables_of_task(package):
    source = "import shop.copied; print(shop.copied.VARIABLES)"
    run = runner_of(package(source))

    for env in ({}, {"A": "1"}):
        assert run(source, env=env).text == str(env)


def test_added_module_does_not_change_image(package):
    Path("report.py").write_text("import fractions, shop")

    task = package("import report")

    assert "report.py" in task.files
    assert task.module == package("import shop").module


def test_image_is_reproducible_and_survives_script_edits(package):
    path = package("import shop").module
    module = path.read_bytes()
    path.unlink()

    assert package("import shop; print(1)").module.read_bytes() == module


@pytest.mark.parametrize(
    "source", ["import shop.banner", "import os; os.environ['MODE'] = 'a'; import shop"]
)
def test_import_with_output_or_changed_settings_is_not_preloaded(package, source):
    assert package(source).module.read_bytes() == package("").module.read_bytes()


def test_task_has_its_own_arguments_variables_and_input(run):
    source = "import shop, sys; print(sys.argv, shop.MODE, input(), __name__)"

    done = run(source, args=["", "--", "é"], env={"MODE": "a=b"})

    assert done.text == "['main.py', '', '--', 'é'] a=b input __main__"


@pytest.mark.parametrize(
    ("generator", "varies"),
    [("random", True), ("shop.dice", True), ("shop.loaded_dice", False)],
)
def test_unseeded_generators_follow_task_seed(run, generator, varies):
    source = f"import random, shop; print({generator}.random())"

    assert run(source) == run(source)
    assert (run(source).text != run(source, seed=b"2").text) == varies


def test_input_file_shadows_preloaded_module(run):
    assert run("import shop", files={"shop.py": b"print('mine')"}).text == "mine"


def test_package_has_data_metadata_and_submodules(run):
    done = run("""
import pkgutil, shop.plugins.tax
from importlib import metadata, resources
print(resources.read_text("shop", "prices.txt"), metadata.version("shop"), end=" ")
print(*(module.name for module in pkgutil.iter_modules(shop.__path__)))
""")

    assert done.text.splitlines()[0] == "3 1 banner copied mapped native template"


@pytest.mark.parametrize(
    ("source", "exit_code", "text"),
    [
        ("import shop; shop.fail()", 1, 'raise ValueError("closed")'),
        ("print('a', end=''); exit(3)", 3, "a"),
        ("exit('no rows')", 1, "no rows"),
        ("def f(): f()\nf()", 1, "RecursionError"),
        ("import shop.template", 1, "SyntaxError"),
        ("import atexit; atexit.register(print, 'bye')", 0, "bye"),
    ],
)
def test_script_ends_as_in_interpreter(run, source, exit_code, text):
    done = run(source)

    assert done.exit_code == exit_code
    assert text in done.text


def test_unclosed_files_are_completed(run):
    done = run("""
import gzip, shop
shop.log, packed = open("log", "w"), gzip.open("packed", "wt")
shop.log.write("a"), packed.write("b")
""")

    assert (done.files["log"], gzip.decompress(done.files["packed"])) == (b"a", b"b")


def test_standard_imports_of_script_do_not_change_image(package):
    source = "import shop.native; shop.native.backend()"
    edited = f"import csv, fractions, ssl\n{source}\nimport email.message"

    assert package(edited).module == package(source).module


def test_dependencies_beyond_module_limit_become_input_file(package, monkeypatch):
    monkeypatch.setattr(image, "MAX_MODULE_BYTES", 1)
    source = "import shop.plugins.tax as tax; print(tax.RATE)"

    assert runner_of(package(source))(source).text == "7"


def test_image_preloads_lazy_imports_and_preserves_fallbacks(run):
    done = run("""
import shop, sys
print("fractions" in sys.modules, shop.native.backend())
""")

    assert done.text == "True fallback"


@pytest.mark.parametrize(
    "definition",
    [
        "import functools\n@functools.cache\ndef f(n): return n and f(n - 1)",
        "def f(n): return sum(f(m) for m in [n - 1] if n)",
        "class f:\n def __init__(self, n): n and f(n - 1)",
        "def f(n): return n and sorted([n - 1], key=f)",
        "def f(n): return n and list(map(f, [n - 1]))",
    ],
)
def test_recursion_through_c_reaches_limit_and_raises(run_either, definition):
    done = run_either(f"""
{definition}
f(490)
try: f(-1)
except RecursionError: print("too deep")
""")

    assert done.text == "too deep"


@pytest.mark.parametrize(
    "call",
    [
        "repr(lists)",
        "lists == [lists]",
        "json.dumps(lists)",
        "json.loads('[' * 2000)",
        "pickle.dumps(lists)",
        "isinstance(1, tuples)",
        "hash(tuples)",
        "eval('+'.join('1' * 2000))",
    ],
)
def test_recursion_within_c_survives_the_end_of_the_first_stack(run_either, call):
    done = run_either(f"""
import json, pickle
lists, tuples = [], ()
for _ in range(2000): lists, tuples = [lists], (tuples,)
def descend(n):
    try: {call}
    except RecursionError: pass
    return n and 1 + sum(map(descend, [n - 1]))
print(descend(70))
""")

    assert done.text == "70"


def test_script_has_as_much_memory_as_on_the_unmodified_interpreter(package, run_plain):
    task = replace(package("", metadata=""), module=installed_interpreter())
    limits = replace(STEP_LIMITS, memory_bytes=32 << 20)
    source = """
blocks = []
try:
    while True: blocks.append(bytes(64 << 10))
except MemoryError:
    blocks.pop()
print(len(blocks))
"""

    before = runner_of(task)(source, limits=limits)
    after = run_plain(source, limits=limits)

    # The patches of the library take less than a block.
    assert int(after.text) >= int(before.text) - 1 > 300


def test_unavailable_module_is_importable_unless_import_is_optional(run_either):
    done = run_either("""
import ctypes.util, importlib.util, lzma, ssl
from ctypes import Structure, c_long, sizeof
class Point(Structure): pass
try: import ssl
except ImportError: print(sizeof(c_long), importlib.util.find_spec("ssl"))
""")

    assert done.text == "4 None"


@pytest.mark.parametrize(
    ("module", "use", "hint"),
    [
        ("ctypes", "ctypes.cdll.LoadLibrary('c')", "does not include ctypes"),
        ("mmap", "print(mmap.PAGESIZE)", "does not include mmap"),
        ("multiprocessing", "multiprocessing.Pool()", "task map"),
        ("concurrent.futures as f", "f.ThreadPoolExecutor()", "task map"),
        ("zoneinfo", "zoneinfo.ZoneInfo('Europe/Oslo')", "add the package tzdata"),
    ],
)
def test_unavailable_feature_fails_on_use_with_hint(run_either, module, use, hint):
    done = run_either(f"import {module}; print('imported'); {use}")

    assert (done.exit_code, done.text.split()[0]) == (1, "imported")
    assert hint in import_hint(done.text)


def test_asyncio_runs_tasks_and_timers(run_either):
    done = run_either("""
import asyncio
async def wait(delay_s): print(await asyncio.sleep(delay_s, delay_s))
async def main(): await asyncio.gather(wait(20), wait(10))
asyncio.run(main())
""")

    assert done.text == "10\n20"


@pytest.mark.parametrize(
    ("modules", "values", "text"),
    [
        ("os", "os.getuid() == os.geteuid() == os.stat('.').st_uid", "True"),
        ("os", "os.umask(0o77), os.umask(0)", "18 63"),
        ("os", "os.path.expanduser('~/a'), os.path.expanduser('~b')", "/a ~b"),
        ("getpass, pathlib", "getpass.getuser(), pathlib.Path().group()", "root root"),
        ("os, socket", "socket.gethostname() == os.uname().nodename", "True"),
        ("multiprocessing as m", "m.freeze_support(), m.cpu_count()", "None 1"),
    ],
)
def test_script_can_query_its_user_and_host(run_either, modules, values, text):
    assert run_either(f"import {modules}; print({values})").text == text


def test_tar_archive_is_extracted_as_root(run_either):
    done = run_either("""
import tarfile
with tarfile.open("a.tar", "w") as archive: archive.add("main.py", "copy")
with tarfile.open("a.tar") as archive:
    archive.extractall(filter="fully_trusted")
    print(archive.getmember("copy").uname)
""")

    assert (done.text, "copy" in done.files) == ("root", True)
