"""Prints the code blocks of a page that have a language. The generated end of a page is omitted."""

import argparse
import re
import sys
from dataclasses import dataclass
from pathlib import Path

HEADING_OR_BLOCK = re.compile(
    r"^## (?P<heading>[^\n]*)|(?:as `(?P<file>[^`]+)`:\n\n)?^```(?P<language>[^\n]*)\n(?P<text>.*?)^```$",
    re.MULTILINE | re.DOTALL,
)


@dataclass(frozen=True)
class Block:
    section: str
    language: str
    text: str
    file: str | None
    """The name, if the text before the block ends with "as `NAME`:"."""


def read_blocks(page: Path) -> list[Block]:
    blocks = []
    section = ""
    for match in HEADING_OR_BLOCK.finditer(page.read_text().split("\n<!-- generated")[0]):
        if match["heading"]:
            section = match["heading"]
        else:
            blocks.append(Block(section, match["language"], match["text"], match["file"]))
    return blocks


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("page", type=Path)
    parser.add_argument("language")
    parser.add_argument("--section", help="only the blocks under this heading")
    parser.add_argument("--number", type=int, help="only this block, counted from 1")
    parser.add_argument("--skip", type=int, default=0, help="omit this many blocks")
    options = parser.parse_args()
    blocks = [block for block in read_blocks(options.page) if block.language == options.language]
    texts = [block.text for block in blocks if options.section in (None, block.section)]
    texts = texts[options.number - 1 : options.number] if options.number else texts[options.skip :]
    if not texts:
        sys.exit(f"{options.page} has no such block")
    print("".join(texts), end="")


if __name__ == "__main__":
    main()
