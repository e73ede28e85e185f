"""Generates random conversations of a subscriber and a publisher, for the differential test."""

import random

from resp import Connection, Reply

CHANNELS = ["a", "ab", "b", "", "a*"]
PATTERNS = ["*", "a*", "?", "[ab]", "a\\*"]
FENCE = b"fence"


def command(source: random.Random) -> tuple[bool, list[str]]:
    """A command, and whether the subscriber sends it."""
    channel = source.choice(CHANNELS)
    of_subscriber = [
        [source.choice(["SUBSCRIBE", "UNSUBSCRIBE"]), *source.choices(CHANNELS, k=source.randint(0, 3))],
        [source.choice(["PSUBSCRIBE", "PUNSUBSCRIBE"]), *source.choices(PATTERNS, k=source.randint(0, 2))],
        source.choice(
            [["PING"], ["PING", "a", "b"], ["GET", "absent"], ["GET"], ["PUBLISH", channel, "own"]]
        ),
    ]
    of_publisher = [
        ["PUBLISH", channel, "text"],
        ["EVAL", "return redis.call('PUBLISH', ARGV[1], 'script')", "0", channel],
        ["PUBSUB", *source.choice([["NUMPAT"], ["NUMSUB", channel, "b"], ["CHANNELS"], ["CHANNELS", "a*"]])],
    ]
    is_subscriber = source.random() < 0.5
    return is_subscriber, source.choice(of_subscriber if is_subscriber else of_publisher)


def exchange(subscriber: Connection, publisher: Connection, is_subscriber: bool, words: list[str]) -> Reply:
    """All frames that a command causes, sorted wherever Redis leaves their order open."""
    frames = [(subscriber if is_subscriber else publisher).call(*words)]
    frame = subscriber.call("PING", FENCE)
    while FENCE not in [leaf.text for leaf in frame.leaves()]:
        frames.append(frame)
        frame = subscriber.read()
    if words[0] in ("PUBLISH", "EVAL"):
        frames.sort()
    elif "CHANNELS" in words or words in (["UNSUBSCRIBE"], ["PUNSUBSCRIBE"]):
        frames = sorted(item for frame in frames for item in (Reply(frame.kind), *frame.items))
    return Reply("*", items=tuple(frames))
