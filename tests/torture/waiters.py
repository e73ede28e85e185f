"""Lets clients wait through an outage of any length, without tying up the workers that started them."""

import threading
from collections.abc import Callable
from concurrent import futures

from calls import REPLY_TIMEOUT_S
from history import Operation, now

# While this many clients wait, no further one starts.
WAITING_MAX = 100
# A worker waits this long for its client, as it does for any other request.
ATTENDED_S = REPLY_TIMEOUT_S


class Waiters:
    """The clients of one episode that are owed an answer."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.threads = futures.ThreadPoolExecutor(WAITING_MAX)
        self.waiting: dict[futures.Future[Operation], str] = {}

    def wait(self, send: Callable[[], Operation], description: str) -> Operation | None:
        """Returns the operation if it ends soon. `send` records it in any case."""
        with self.lock:
            self.forget_answered()
            if len(self.waiting) >= WAITING_MAX:
                return None
            answer = self.threads.submit(send)
            self.waiting[answer] = f"{description}, which began at {now():.1f} s"
        futures.wait([answer], ATTENDED_S)
        return answer.result() if answer.done() else None

    def forget_answered(self) -> None:
        for answer in [answer for answer in self.waiting if answer.done()]:
            del self.waiting[answer]
            # Raises the error of its thread.
            answer.result()

    def unanswered(self) -> str | None:
        with self.lock:
            self.forget_answered()
            return next(
                (f"the healed cluster has not answered the {one}" for one in self.waiting.values()), None
            )
