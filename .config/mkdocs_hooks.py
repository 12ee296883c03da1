"""Adapts the pages of the repository to MkDocs: the navigation, the pages above `docs`, and the labels for tests."""

import os
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parent.parent
DOCS = ROOT / "docs"
ABOVE_DOCS = ["ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"]
DECISIONS = "decisions/README.md"
LINK = re.compile(r"\[([^][]+)\]\(([^):#\s]+)(#[^)]*)?\)")
# A line that opens a block, with its language and the words that tell tests how to run it.
FENCE = re.compile(r"^( *```\w+) .*$", re.MULTILINE)
# Search results from these folders come first, and those about the project itself last.
BOOSTS = {"getting-started": 2.0, "guides": 2.0, "concepts": 2.0, "reference": 0.5}
BOOST_OF_OTHERS = 0.1


def linked_pages(text: str) -> list[str]:
    return list(dict.fromkeys(link[2].removeprefix("../") for link in LINK.finditer(text)))


def anchor(heading: str, separator: str) -> str:
    """As viewers of repositories form it."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", separator)


def on_config(config: MkDocsConfig) -> None:
    decisions = [DECISIONS, *(f"decisions/{name}" for name in linked_pages((DOCS / DECISIONS).read_text()))]
    config.nav = [{"Contents": "README.md"}]
    for section in (DOCS / "README.md").read_text().split("\n## ")[1:]:
        pages = [{"Decisions": decisions} if page == DECISIONS else page for page in linked_pages(section)]
        config.nav.append({section.splitlines()[0]: pages})
    config.mdx_configs["toc"]["slugify"] = anchor


def on_files(files: Files, config: MkDocsConfig) -> None:
    for name in ABOVE_DOCS:
        files.append(File.generated(config, name, abs_src_path=str(ROOT / name)))


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    page.meta["search"] = {"boost": BOOSTS.get(page.file.src_uri.split("/")[0], BOOST_OF_OTHERS)}

    def within_site(link: re.Match[str]) -> str:
        target = (Path(page.file.abs_src_path).parent / link[2]).resolve()
        if target.parent == ROOT and target.name in ABOVE_DOCS:
            target = DOCS / target.name
        elif not target.exists():
            # MkDocs reports it, unless it is part of some code.
            return link[0]
        elif not target.is_relative_to(DOCS) or target.is_dir():
            # The site has no source code.
            return link[1]
        return f"[{link[1]}]({os.path.relpath(target, (DOCS / page.file.src_uri).parent)}{link[3] or ''})"

    return LINK.sub(within_site, FENCE.sub(r"\1", markdown))


def on_post_build(config: MkDocsConfig) -> None:
    """Corrects lunr, which joins letters and numbers of its tree of words without a separator.

    It then confuses parts of the tree if words have digits, and some searches find nothing.
    """
    (worker,) = Path(config.site_dir).glob("assets/javascripts/workers/search.*.min.js")
    before, after = worker.read_text().split("e=e+s+o.id")
    worker.write_text(f'{before}e=e+s+":"+o.id+","{after}')
