"""What all workloads share: numbered steps that keep the amount of live data constant, and check it."""

from abc import ABC, abstractmethod
from collections.abc import Iterable

from connections import Client, Failure

# The number of elements in a sliding window: step N adds element N, and removes element N - WINDOW.
WINDOW = 8


class Workload(ABC):
    """After a setback, a step runs again with the same number. It must cope with any part of its effects."""

    name: str

    def __init__(self) -> None:
        self.number = 1
        self.is_repeat = False

    def prepare(self, client: Client) -> None:  # noqa: B027
        """Writes the initial data. It is repeated after a setback too."""

    @abstractmethod
    def step(self, client: Client) -> None:
        """Checks what the earlier steps have left, and changes it."""

    def close(self) -> None:  # noqa: B027
        """Closes the workload's own connections."""

    def expect(self, found: object, expected: object, *after_setback: object) -> None:
        """`after_setback` are the further states that an earlier attempt of this step may have left."""
        if found != expected and not (self.is_repeat and found in after_setback):
            raise Failure(
                f"{self.name}, step {self.number}: expected {expected!r:.300}, found {found!r:.300}"
            )

    def previous(self) -> list[str]:
        """The value of a key to which each step writes its number, before this step."""
        return strings([self.number - 1] if self.number > 1 else [])

    def current(self) -> list[str]:
        return [str(self.number)]

    def window(self) -> list[int]:
        """The elements of a sliding window after this step."""
        return list(range(max(1, self.number - WINDOW + 1), self.number + 1))


def strings(numbers: Iterable[int]) -> list[str]:
    return [str(number) for number in numbers]
