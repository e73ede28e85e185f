"""The error that ends a run without a result."""


class Failure(Exception):
    """The benchmark cannot measure. The message says what to do."""
