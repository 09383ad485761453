"""Results for programs to read, in the format of `tests/bench/samples.rs`."""

import os


def record(name: str, value: float) -> None:
    if path := os.environ.get("RAFTMQ_SAMPLES"):
        with open(path, "a", encoding="utf-8") as file:
            file.write(f"{name} {value}\n")
