"""Reads the files and commands that the page about installation prints."""

import re

from engine import CHECKOUT


def blocks(heading: str) -> list[str]:
    """The blocks of code between a heading and the next one."""
    page = (CHECKOUT / "docs/installation.md").read_text()
    _, rest = re.split(rf"\n#+ {heading}\n", page)
    section = rest.split("\n##")[0]
    return re.findall(r"(?s)```\w+\n(.*?)```", section)
