"""Asks users what their notebook needs, and turns their answers into options of sbatch."""

from dataclasses import dataclass
from html import escape
from typing import Any

from settings import SETTINGS


class ChoiceError(Exception):
    """An answer is not allowed, and the message says which are."""


@dataclass(frozen=True)
class Number:
    name: str
    label: str
    option: str
    least: int
    most: int
    default: int


# A number that is 0 is left to Slurm.
NUMBERS = [
    Number("cpus", "CPUs", "--cpus-per-task={}", 1, SETTINGS.max_cpus, 1),
    Number("gpus", "GPUs", "--gres=gpu:{}", 0, SETTINGS.max_gpus, 0),
    Number("memory", "Memory in GiB (0 for the default)", "--mem={}G", 0, 65536, 0),
    Number("hours", "Hours", "--time={}:00:00", 1, SETTINGS.max_hours, min(2, SETTINGS.max_hours)),
]


def form() -> str:
    fields = [
        f'<label class="form-label d-block">{number.label}<input class="form-control" type="number" required '
        f'name="{number.name}" min="{number.least}" max="{number.most}" value="{number.default}"></label>'
        for number in NUMBERS
        if number.most > 0
    ]
    if SETTINGS.partitions:
        options = "".join(f"<option>{escape(name)}</option>" for name in SETTINGS.partitions)
        select = f'<select class="form-select" name="partition">{options}</select>'
        fields.append(f'<label class="form-label d-block">Partition{select}</label>')
    return "\n".join(fields)


def from_form(fields: dict[str, list[str]]) -> dict[str, str]:
    names = [number.name for number in NUMBERS] + ["partition"]
    return {name: fields[name][0] for name in names if name in fields}


def sbatch_options(answers: dict[str, Any]) -> list[str]:
    """The answers may also come from the hub's API, which does not use the form."""
    options = []
    for number in NUMBERS:
        text = str(answers.get(number.name, number.default))
        if not (text.isdecimal() and len(text) < 10 and number.least <= int(text) <= number.most):
            raise ChoiceError(f"{number.label} must be a whole number from {number.least} to {number.most}.")
        if int(text) > 0:
            options.append(number.option.format(int(text)))

    if SETTINGS.partitions:
        partition = answers.get("partition", SETTINGS.partitions[0])
        if partition not in SETTINGS.partitions:
            raise ChoiceError(f"The partition must be one of these: {', '.join(SETTINGS.partitions)}.")
        options.append(f"--partition={partition}")
    return options
