"""Prints the packages of this virtual environment that a requirements file, or the packages named after it, need.

Fails if that cannot be determined; then no package is removed.
"""

import re
import sys
from importlib import import_module
from importlib.metadata import distributions
from pathlib import Path

# These options bring requirements that only pip can resolve.
INDIRECT = ("-r", "--requirement", "-e", "--editable")


def normalised(name: str) -> str:
    return re.sub(r"[-_.]+", "_", name).lower()


def main() -> None:
    # The environment has no other parser than the one inside pip.
    parse = import_module("pip._vendor.packaging.requirements").Requirement
    installed = {normalised(found.metadata["Name"]): found for found in distributions()}

    waiting = [(name, "") for name in ["pip", "setuptools", *sys.argv[2:]]]
    for line in Path(sys.argv[1]).read_text(encoding="utf-8").replace("\\\n", "").splitlines():
        text = re.split(r"(?:^|\s)#|\s--", line.strip())[0]
        if text.startswith(INDIRECT):
            sys.exit("the requirements refer to other files")
        if text and not text.startswith("-"):
            wanted = parse(text)
            waiting += [(normalised(wanted.name), extra) for extra in ["", *wanted.extras]]

    seen = set()
    while waiting:
        name, extra = waiting.pop()
        if (name, extra) in seen or name not in installed:
            continue
        seen.add((name, extra))
        for wanted in map(parse, installed[name].requires or []):
            if wanted.marker is None or wanted.marker.evaluate({"extra": extra}):
                waiting += [(normalised(wanted.name), other) for other in ["", *wanted.extras]]
    sys.stdout.writelines(f"{name}\n" for name, _ in seen)


main()
