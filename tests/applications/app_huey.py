"""Huey: results, and a scheduled task."""

from huey import RedisHuey

import harness

huey = RedisHuey(url=harness.url())


@huey.task()
def square(number):
    harness.record(number)
    return number * number


def check():
    with harness.module("huey.bin.huey_consumer", "app_huey.huey"):
        results = [square(number) for number in range(200)] + [square.schedule((200,), delay=2)]
        for number, result in enumerate(results):
            assert result.get(blocking=True, timeout=harness.WITHIN_S) == number * number
    harness.assert_no_duplicates()
