"""A clock that moves only when the test sets it."""


class FakeClock:
    """Replaces a function that returns the time, or the ``time`` module where only ``monotonic`` is used."""

    def __init__(self, now: float = 100.0) -> None:
        self.now = now

    def __call__(self) -> float:
        return self.now

    def monotonic(self) -> float:
        return self.now
