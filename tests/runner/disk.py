"""Whether a disk has room for the stores of the tests."""

# As in RocketMQ, no setting raises `diskSpaceCleanForciblyRatio` above this share of a disk.
USED_MAX = 0.85
# A margin for the stores of the tests that run at the same time.
STORES_BYTES = 2 * 2**30


def obstacle(directory: str, used: int, free: int) -> str | None:
    """Why brokers in this directory would delete the messages that the tests look for."""
    missing = used + STORES_BYTES - USED_MAX * (used + free)
    if missing <= 0:
        return None
    return (
        f"the tests would fill the disk of {directory} beyond {USED_MAX:.0%}, where brokers delete "
        f"messages early; free {missing / 2**30:.1f} GiB, or set TMPDIR to another disk"
    )
