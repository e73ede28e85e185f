#!/usr/bin/env python3
"""Builds the manual into target/site with mdBook, and checks its links and anchors.

The site has two books, each with its own navigation and search: the user's book, and the internals in a
subdirectory. A book's navigation derives from its contents page. Every Markdown file that Git tracks must be
listed in one of them. Each source file or directory that a page links to becomes a page too, so the site
needs no repository host. Links to other sites are not checked. micromamba installs the versions in tools.txt
on first use.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
SITE = ROOT / "target/site"
TOOLS = ROOT / "target/site-tools"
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


@dataclass(frozen=True)
class Book:
    """One book of the site. Its pages are paths relative to the repository."""

    title: str
    # Relative to the site.
    directory: Path
    home: Path
    contents: Path

    def outline(self) -> list[str | tuple[str, Path]]:
        """Returns the headings of the contents page, and the title and page of each of its items."""
        outline: list[str | tuple[str, Path]] = []
        for line in (ROOT / self.contents).read_text(encoding="utf-8").splitlines():
            if line.startswith("## "):
                outline.append(line.removeprefix("## "))
            elif item := CONTENTS_ITEM.match(line):
                page = Path(os.path.normpath(self.contents.parent / item["path"]))
                outline.append((item["title"], page))
        return outline

    def pages(self) -> set[Path]:
        listed = {entry[1] for entry in self.outline() if isinstance(entry, tuple)}
        return listed | {self.home, self.contents}

    def location(self, file: Path) -> Path:
        """Maps a path in the repository to its path in the book."""
        if file == self.home:
            return Path("index.md")
        if file.name == "README.md":
            return file.with_name("index.md")
        if file.suffix == ".md" or file.suffix in IMAGES:
            return file
        # Web servers often hide names that start with a dot.
        return Path("source", f"{file}.md".removeprefix("."))


USERS_BOOK = Book("Anser", Path(), home=Path("README.md"), contents=Path("node/docs/README.md"))
INTERNALS_CONTENTS = Path("node/docs/internals/README.md")
INTERNALS = Book("Anser internals", Path("internals"), home=INTERNALS_CONTENTS, contents=INTERNALS_CONTENTS)
# mdBook empties its destination, so a book comes before those in its subdirectories.
BOOKS = (USERS_BOOK, INTERNALS)


class BookInput:
    """The input directory of mdBook for one book. Methods take paths relative to the repository."""

    def __init__(self, book: Book, directory: Path) -> None:
        self.book = book
        self.directory = directory
        self.owners = {page: owner for owner in BOOKS for page in owner.pages()}
        self.navigation: list[str] = []
        self.sources: set[Path] = set()
        self.errors: list[str] = []

    def write(self, file: Path, content: bytes) -> None:
        destination = self.directory / self.book.location(file)
        destination.parent.mkdir(parents=True, exist_ok=True)
        destination.write_bytes(content)

    def link(self, origin: Path, target: Path) -> str:
        """Returns the relative URL of `target`. Each book has its own copy of images and source files."""
        owner = self.owners.get(target, self.book)
        start = self.book.directory / self.book.location(origin).parent
        return os.path.relpath(owner.directory / owner.location(target), start)

    def add_navigation(self) -> None:
        """Makes a part of each section of the contents, and a chapter of each item."""
        book = self.book
        if book.home != book.contents:
            self.navigation.append(f"[Overview]({book.location(book.home)})")
        self.navigation.append(f"[Contents]({book.location(book.contents)})")
        for entry in book.outline():
            if isinstance(entry, str):
                self.navigation += ["", f"# {entry}", ""]
            else:
                title, page = entry
                self.navigation.append(f"- [{title}]({book.location(page)})")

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
            return match["opening"] + self.link(page, target)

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
            text += f"- [`{file.relative_to(directory)}`]({self.link(directory, file)})\n"
        self.write(directory, text.encode())

    def add_source_index(self) -> None:
        """Appends the source files to the navigation, since mdBook renders no other pages."""
        links = [f"- [{file}]({self.book.location(file)})" for file in sorted(self.sources)]
        index = "# Source files\n\nThis book links to these files of the repository.\n\n" + "\n".join(links)
        self.write(Path("sources.md"), index.encode())
        self.navigation.append("- [Source files](sources.md)")
        self.navigation += [f"  {link}" for link in links]


def configuration(book: Book) -> str:
    """Returns the shared book.toml, with the settings of one book."""
    text = (HERE / "book.toml").read_text(encoding="utf-8")
    text = text.replace("[book]\n", f'[book]\ntitle = "{book.title}"\n')
    if book is not USERS_BOOK:
        # A web server uses only the error page at the root of the site.
        text = text.replace("[output.html]\n", '[output.html]\ninput-404 = ""\n')
    # These pages mention every topic, and would precede the topic's own page in a search.
    for page in sorted(book.pages() & {book.contents, Path("CHANGELOG.md")}):
        text += f'chapter."{book.location(page)}".enable = false\n'
    return text


def assemble(book: Book, directory: Path) -> list[str]:
    """Writes a book and its configuration into `directory`. Returns the errors."""
    (directory / "book.toml").write_text(configuration(book), encoding="utf-8")
    for name in ("site.css", "site.js"):
        shutil.copy(HERE / name, directory)
    (directory / "theme").mkdir()
    shutil.copy(ROOT / "node/console/icon.svg", directory / "theme/favicon.svg")

    book_input = BookInput(book, directory / "src")
    book_input.add_navigation()
    for page in sorted(book.pages()):
        for target in book_input.add_page(page):
            book_input.add_target(target)
    book_input.add_source_index()
    book_input.write(Path("SUMMARY.md"), "\n".join(book_input.navigation).encode())
    return book_input.errors


def check_contents() -> list[str]:
    """Returns the errors of the contents pages: each page must exist, and be in exactly one book."""
    for_users = USERS_BOOK.pages()
    internal = INTERNALS.pages()
    listed = for_users | internal
    unlisted = set(tracked("*.md")) - set(tracked(*OTHER_PAGES)) - listed
    errors = [f"{page}: add this page to {USERS_BOOK.contents} or {INTERNALS.contents}" for page in unlisted]
    errors += [f"{page}: list this page in one book only" for page in for_users & internal]
    errors += [f"{page}: this page is listed, but missing" for page in listed if not (ROOT / page).exists()]
    return sorted(errors)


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
    if errors := check_contents():
        sys.exit("\n".join(errors))
    install_tools()
    for book in BOOKS:
        with tempfile.TemporaryDirectory() as directory:
            errors += assemble(book, Path(directory))
            run(TOOLS / "bin/mdbook", "build", "--dest-dir", SITE / book.directory, directory)
    if errors:
        sys.exit("\n".join(errors))
    run(TOOLS / "bin/lychee", "--offline", "--include-fragments", "--no-progress", "--root-dir", SITE, SITE)
    print(f"Open {SITE / 'index.html'}")


if __name__ == "__main__":
    main()
