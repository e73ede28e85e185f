"""The dimensions of the fault matrix, including the list of all kinds of file in a data directory."""

import enum
import itertools
import re
from pathlib import Path
from typing import NamedTuple

from damage import files_in

# These harms affect at most one block.
NARROW_HARMS = ("flipped_bit", "zeroed_block", "misdirected_block", "read_error")
PARTIAL_HARMS = (*NARROW_HARMS, "zeroed_megabyte", "truncation")
HARMS = (*PARTIAL_HARMS, "absence", "older_copy")
STOPS = ("clean_stop", "power_failure")
COMMIT_LOGS = ("sled", "files")


class Scope(NamedTuple):
    nodes: int
    damaged_nodes: int


SCOPES = {"sole": Scope(1, 1), "one_of_three": Scope(3, 1), "all_three": Scope(3, 3)}


class Content(enum.Enum):
    # The file has no data, or a second copy. No damage to it may cost anything.
    REDUNDANT = enum.auto()
    RECORDS = enum.auto()
    TABLES = enum.auto()


class Aim(enum.Enum):
    # Any byte that is not zero.
    DATA = enum.auto()
    # The newest write of a key.
    KEY = enum.auto()
    HEADER = enum.auto()
    # The file with the fewest values, which has mostly metadata.
    METADATA = enum.auto()


class FileKind(NamedTuple):
    name: str
    # A regular expression for the path in the data directory.
    pattern: str
    content: Content = Content.REDUNDANT
    aim: Aim = Aim.DATA
    commit_logs: tuple[str, ...] = COMMIT_LOGS
    harms: tuple[str, ...] = HARMS
    # Whether each byte is verified at a start, so that the node must report any corruption.
    is_verified: bool = False

    def files(self, data: Path) -> list[Path]:
        """The files of this kind, in the order of their numbers."""
        found = [file for file in files_in(data) if re.fullmatch(self.pattern, str(file.relative_to(data)))]
        return sorted(found, key=lambda file: len(str(file)))


LOG_DATABASE = "store/log/db"
SEGMENT = r"store/segments/\d+"
SNAPSHOT = r"snap\.[0-9A-F]+"
VOLUME = FileKind("volume", r"store/volumes/\d+/db", Content.TABLES, Aim.KEY)
SPARE_SEGMENT = FileKind("spare_segment", "store/segments/spare", commit_logs=("files",))
KINDS = [
    FileKind("lock", "LOCK", harms=("absence",)),
    FileKind("identity", "identity", is_verified=True),
    FileKind("identity_copy", "store/identity", is_verified=True),
    FileKind("witness", "witness", is_verified=True),
    FileKind("slot_copy", r"store/slots/\d+", is_verified=True),
    FileKind("start_tail", "store/tail/start"),
    FileKind("tail", r"store/tail/\d+"),
    FileKind("log", LOG_DATABASE, Content.RECORDS, Aim.KEY, ("sled",)),
    FileKind("log_header", LOG_DATABASE, Content.RECORDS, Aim.HEADER, ("sled",), PARTIAL_HARMS),
    FileKind("slots", LOG_DATABASE, commit_logs=("files",)),
    FileKind("log_conf", "store/log/conf"),
    FileKind("segment", SEGMENT, Content.RECORDS, Aim.KEY, ("files",)),
    FileKind("segment_header", SEGMENT, Content.RECORDS, Aim.HEADER, ("files",), PARTIAL_HARMS),
    SPARE_SEGMENT,
    FileKind("catalogue_a", "store/catalogue-a/db"),
    FileKind("catalogue_b", "store/catalogue-b/db"),
    FileKind("catalogue_conf", "store/catalogue-[ab]/conf"),
    FileKind("catalogue_snapshot", f"store/catalogue-[ab]/{SNAPSHOT}"),
    VOLUME,
    VOLUME._replace(name="volume_metadata", aim=Aim.METADATA),
    FileKind("volume_conf", r"store/volumes/\d+/conf"),
]
# A power failure can leave these behind, and a start deletes or overwrites them unread.
UNFINISHED = r"store/([^/]+\.new/.+|log\.copy/.+|(slots|tail)/next)"


class Cell(NamedTuple):
    scope: str
    commit_log: str
    stop: str
    kind: FileKind
    harm: str

    @property
    def names(self) -> tuple[str, ...]:
        return (self.scope, self.commit_log, self.stop, self.kind.name, self.harm)


def all_cells() -> list[Cell]:
    cells = itertools.starmap(Cell, itertools.product(SCOPES, COMMIT_LOGS, STOPS, KINDS, HARMS))
    return [
        cell for cell in cells if cell.commit_log in cell.kind.commit_logs and cell.harm in cell.kind.harms
    ]


def check_kinds(directories: list[Path], commit_log: str) -> list[str]:
    """Names each file of these data directories that is of no listed kind, and each kind without a file."""
    paths = {str(file.relative_to(data)) for data in directories for file in files_in(data)}
    patterns = {kind.pattern for kind in KINDS if commit_log in kind.commit_logs}
    unlisted = [path for path in paths if not any(re.fullmatch(one, path) for one in [*patterns, UNFINISHED])]
    absent = [pattern for pattern in patterns if not any(re.fullmatch(pattern, path) for path in paths)]
    problems = [f"KINDS in cells.py does not list {path}" for path in unlisted]
    problems += [f"KINDS in cells.py lists {pattern}, which never occurs" for pattern in absent]
    return sorted(problems)
