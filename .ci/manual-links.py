"""An mdBook preprocessor that adapts links and headings to the site."""

import json
import os
import re
import sys
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
DOCS = ROOT / "docs"
SOURCE_URL = os.environ.get("MANUAL_SOURCE_URL") or ROOT.as_uri()
# Code is matched too, so that nothing inside it is taken for a link.
CODE_OR_LINK = re.compile(r"(`+).*?\1|\]\((?P<path>[^():#\s]+)(?=[#)])", re.DOTALL)
SETTING = re.compile(r"^### `[\w.]+\.(?P<key>\w+)`$", re.MULTILINE)


def site_link(match: re.Match[str], page: Path) -> str:
    if not match["path"]:
        return match[0]
    target = (page.parent / match["path"]).resolve()
    if not target.exists():
        sys.exit(f"{page}: links to {match['path']}, which does not exist")
    if not target.is_relative_to(DOCS):
        return f"]({SOURCE_URL}/{target.relative_to(ROOT)}"
    # mdBook renames these pages, but not the links to them.
    return match[0].replace("README.md", "index.md")


def rewrite_chapter(chapter: dict[str, Any]) -> None:
    page = DOCS / chapter["source_path"]
    # The search takes `table.key` for one word, and would not find the key alone.
    text = SETTING.sub(r"\g<0>\n\n<div hidden>\g<key></div>", chapter["content"])
    chapter["content"] = CODE_OR_LINK.sub(lambda match: site_link(match, page), text)
    rewrite_items(chapter["sub_items"])


def rewrite_items(items: list[Any]) -> None:
    for item in items:
        if "Chapter" in item:
            rewrite_chapter(item["Chapter"])


# mdBook first runs `supports RENDERER`, which needs only the exit status.
if sys.argv[1:2] != ["supports"]:
    _context, book = json.load(sys.stdin)
    rewrite_items(book["items"])
    json.dump(book, sys.stdout)
