"""Test cases for examples/programs: input, arguments and expected output."""

import importlib.util
import io
import json
import math
import random
import re
from collections import Counter
from csv import DictReader, writer
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]


def load_tool(name: str):
    """Return the module tools/builders/NAME.py."""
    path = ROOT / "tools/builders" / f"{name}.py"
    spec = importlib.util.spec_from_file_location(name, path)
    tool = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(tool)
    return tool


def words() -> tuple[bytes, tuple[str, ...], bytes]:
    rng = random.Random(1)
    vocabulary = ["tree", "Tree", "TREE", "x1", "\u00e4pfel", *map(str, range(300))]
    text = "".join(
        rng.choice(vocabulary) + rng.choice([" ", ", ", "\n"]) for _ in range(5000)
    )
    counts = Counter(re.findall(rb"[a-z0-9\x80-\xff]+", text.encode().lower()))
    ranked = sorted(counts.items(), key=lambda item: (-item[1], item[0]))
    return text.encode(), (), b"".join(b"%d %s\n" % (n, word) for word, n in ranked)


def csv_totals() -> tuple[bytes, tuple[str, ...], bytes]:
    rng = random.Random(2)
    regions = ["north", "south, far", 'the "old" town', " blank", "two\nlines", ""]
    text = io.StringIO()
    table = writer(text)
    table.writerow(["day", "region", "amount"])
    for day in range(2000):
        amount = rng.choice(["-20.75", "0.05", "7.1", "3", "-0.1", "123456.78"])
        table.writerow([day, rng.choice(regions), amount])
    cents, counts = Counter(), Counter()
    # Normalise line endings, as Go's CSV reader and text-mode files do.
    unified = text.getvalue().replace("\r\n", "\n")
    for row in DictReader(io.StringIO(unified)):
        cents[row["region"]] += round(float(row["amount"]) * 100)
        counts[row["region"]] += 1
    lines = ["region,count,amount"]
    for region in sorted(counts):
        is_plain = region[:1] != " " and not re.search('[,"\n]', region)
        quoted = region if is_plain else '"' + region.replace('"', '""') + '"'
        lines.append(f"{quoted},{counts[region]},{cents[region] / 100:.2f}")
    return text.getvalue().encode(), ("region", "amount"), _joined(lines)


def json_filter() -> tuple[bytes, tuple[str, ...], bytes]:
    rng = random.Random(3)
    levels = ["error", "info", "err\u00f6r", "e\u0000", None, 1.5e300, True, ["error"]]
    rows = [
        {"id": i, "in": {"level": "error"}, "level": rng.choice(levels), "at": [-i, {}]}
        for i in range(1000)
    ]
    lines = [
        json.dumps(row, ensure_ascii=rng.random() < 0.5).replace("rr", r"\u0072r")
        for row in rows
    ]
    pairs = zip(rows, lines, strict=True)
    matching = [line for row, line in pairs if row["level"] == "err\u00f6r"]
    return _joined(lines), ("level", "err\u00f6r"), _joined(matching)


def compress() -> tuple[bytes, tuple[str, ...], bytes]:
    """Return the input as expected output; compare it after `uncompressed`."""
    rng = random.Random(4)
    parts = [rng.randbytes(rng.choice([1, 7, 300])) for _ in range(50)]
    data = b"".join(rng.choice(parts) for _ in range(2000)) + bytes(1000)
    return data, (), data


def uncompressed(data: bytes) -> bytes:
    """Decompress the output of ``compress``."""
    output, offset = bytearray(), 0
    while offset < len(data):
        head, offset = data[offset], offset + 1
        if head < 128:
            output += data[offset : offset + head + 1]
            offset += head + 1
            continue
        distance = int.from_bytes(data[offset : offset + 2], "little") + 1
        offset += 2
        for _ in range(head - 124):
            output.append(output[-distance])
    return bytes(output)


def orbits() -> tuple[bytes, tuple[str, ...], bytes]:
    rng = random.Random(5)
    bodies = [[round(rng.uniform(-9, 9), 4) for _ in range(5)] for _ in range(12)]
    text = _joined(" ".join(map(str, body)) for body in bodies)
    for _ in range(50):
        for body in bodies:
            pull_x = pull_y = 0.0
            for mass, other_x, other_y, _, _ in bodies:
                x, y = other_x - body[1], other_y - body[2]
                square = x * x + y * y + 0.01
                force = mass / (square * math.sqrt(square))
                pull_x += x * force
                pull_y += y * force
            body[3] += pull_x * 0.001
            body[4] += pull_y * 0.001
        for body in bodies:
            body[1] += body[3] * 0.001
            body[2] += body[4] * 0.001
    return text, ("50",), _joined(f"{x:.6f} {y:.6f}" for _, x, y, _, _ in bodies)


def _joined(lines) -> bytes:
    return "".join(f"{line}\n" for line in lines).encode()


CASES: Final = {
    item.__name__: item for item in (words, csv_totals, json_filter, compress, orbits)
}
"""Program name -> function that returns input, arguments and expected output."""
