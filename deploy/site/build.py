#!/usr/bin/env python3
"""Builds the manual into target/site with mdBook, and checks its links and anchors with lychee.

The navigation derives from the contents page, node/docs/README.md, which must list every Markdown file that
Git tracks. Each source file or directory that a page links to becomes a page too, so the site needs no
repository host. Links to other sites are not checked. micromamba installs the versions in tools.txt on first
use.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
SITE = ROOT / "target/site"
TOOLS = ROOT / "target/site-tools"
HOME = Path("README.md")
CONTENTS = Path("node/docs/README.md")
# The READMEs of the SDK's packages and of source directories, which are not part of the manual.
OTHER_PAGES = ("wire/*/README.md", "node/README.md", "tests/README.md", "wire/README.md")
IMAGES = {".png", ".svg"}

# Code matches first, so that nothing in it is taken for a link.
CODE_OR_LINK = re.compile(
    r"""(?P<ticks>`+).*?(?P=ticks)
      | (?P<opening>\]\(|\b(?:src|srcset|href)=") (?![a-z]+:) (?P<path>[^)"\#\s]+)""",
    re.DOTALL | re.VERBOSE,
)
# An item of the contents page. A description may follow its link.
CONTENTS_ITEM = re.compile(r"- \[(?P<title>[^]]+)\]\((?P<path>[^)#]+)\)")


def tracked(*patterns: str | Path) -> list[Path]:
    listing = subprocess.check_output(["git", "ls-files", "-z", "--", *patterns], cwd=ROOT, text=True)
    return [Path(name) for name in listing.split("\0") if name]


def location(file: Path) -> Path:
    """Maps a path in the repository to its path in the book."""
    if file.name == "README.md":
        return file.with_name("index.md")
    if file.suffix == ".md" or file.suffix in IMAGES:
        return file
    # Web servers often hide names that start with a dot.
    return Path("source", f"{file}.md".removeprefix("."))


class Book:
    """The input directory of mdBook. Methods take paths relative to the repository."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.navigation: list[str] = []
        self.sources: set[Path] = set()
        self.errors: list[str] = []

    def write(self, file: Path, content: bytes) -> None:
        destination = self.directory / location(file)
        destination.parent.mkdir(parents=True, exist_ok=True)
        destination.write_bytes(content)

    def add_navigation(self) -> set[Path]:
        """Makes a part of each section of the contents, and a chapter of each item. Returns all pages."""
        pages = {HOME, CONTENTS}
        self.navigation += [f"[Overview]({location(HOME)})", f"[Contents]({location(CONTENTS)})"]
        for line in (ROOT / CONTENTS).read_text(encoding="utf-8").splitlines():
            if line.startswith("## "):
                self.navigation += ["", line.removeprefix("#"), ""]
            elif item := CONTENTS_ITEM.match(line):
                page = Path(os.path.normpath(CONTENTS.parent / item["path"]))
                self.navigation.append(f"- [{item['title']}]({location(page)})")
                pages.add(page)
        return pages

    def add_page(self, page: Path) -> set[Path]:
        """Copies a page with its links adapted to the book. Returns the targets of those links."""
        targets = set()

        def adapt(match: re.Match[str]) -> str:
            if not match["path"]:
                return match[0]
            target = Path(os.path.normpath(page.parent / match["path"]))
            if not (ROOT / target).resolve().is_relative_to(ROOT) or not (ROOT / target).exists():
                self.errors.append(f"{page}: {match['path']} does not exist in the repository")
                return match[0]
            targets.add(target)
            return match["opening"] + os.path.relpath(location(target), location(page).parent)

        self.write(page, CODE_OR_LINK.sub(adapt, (ROOT / page).read_text(encoding="utf-8")).encode())
        return targets

    def add_target(self, target: Path) -> None:
        """Adds a linked image, source file or directory."""
        if target.suffix in IMAGES:
            self.write(target, (ROOT / target).read_bytes())
        elif target.suffix != ".md" and target not in self.sources:
            self.sources.add(target)
            if (ROOT / target).is_dir():
                self.add_listing(target)
            else:
                self.add_source(target)

    def add_source(self, file: Path) -> None:
        text = (ROOT / file).read_text(encoding="utf-8").rstrip()
        fence = "```" + max(re.findall("`+", text), key=len, default="")
        language = file.suffix.removeprefix(".") or "text"
        self.write(file, f"# {file.name}\n\n`{file}`\n\n{fence}{language}\n{text}\n{fence}\n".encode())

    def add_listing(self, directory: Path) -> None:
        text = f"# {directory}\n\n"
        for file in tracked(directory):
            self.add_target(file)
            link = os.path.relpath(location(file), location(directory).parent)
            text += f"- [`{file.relative_to(directory)}`]({link})\n"
        self.write(directory, text.encode())

    def add_source_index(self) -> None:
        """Appends the source files to the navigation, since mdBook renders no other pages."""
        links = [f"- [{file}]({location(file)})" for file in sorted(self.sources)]
        index = "# Source files\n\nThe manual links to these files of the repository.\n\n" + "\n".join(links)
        self.write(Path("sources.md"), index.encode())
        self.navigation.append("- [Source files](sources.md)")
        self.navigation += [f"  {link}" for link in links]


def assemble(directory: Path) -> list[str]:
    """Writes the book and its configuration into `directory`. Returns the errors."""
    for name in ("book.toml", "site.css", "site.js"):
        shutil.copy(HERE / name, directory)
    (directory / "theme").mkdir()
    shutil.copy(ROOT / "node/console/icon.svg", directory / "theme/favicon.svg")

    book = Book(directory / "src")
    pages = book.add_navigation()
    for page in sorted(pages):
        for target in book.add_page(page):
            book.add_target(target)
    book.add_source_index()
    book.write(Path("SUMMARY.md"), "\n".join(book.navigation).encode())
    unlisted = set(tracked("*.md")) - set(tracked(*OTHER_PAGES)) - pages
    return book.errors + [f"{page}: add this page to {CONTENTS}" for page in sorted(unlisted)]


def run(*command: str | Path) -> None:
    if not shutil.which(command[0]):
        sys.exit(f"{command[0]} is not installed")
    if subprocess.call(command) != 0:
        sys.exit(f"{command[0]} failed")


def install_tools() -> None:
    wanted = HERE / "tools.txt"
    installed = TOOLS / "tools.txt"
    if not installed.exists() or installed.read_bytes() != wanted.read_bytes():
        options = ["--quiet", "--yes", "--channel", "conda-forge"]
        run("micromamba", "create", *options, "--prefix", TOOLS, "--file", wanted)
        shutil.copy(wanted, installed)


def main() -> None:
    install_tools()
    with tempfile.TemporaryDirectory() as directory:
        if errors := assemble(Path(directory)):
            sys.exit("\n".join(errors))
        run(TOOLS / "bin/mdbook", "build", "--dest-dir", SITE, directory)
    run(TOOLS / "bin/lychee", "--offline", "--include-fragments", "--no-progress", "--root-dir", SITE, SITE)
    print(f"Open {SITE / 'index.html'}")


if __name__ == "__main__":
    main()
