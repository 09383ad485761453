"""The messages that a consumer got in one step, and their notation: `q0,1: 3-5 5; q2: 5`."""

from collections import Counter

# How often each pair of queue and message number was delivered.
Deliveries = Counter[tuple[int, int]]


def render(got: Deliveries) -> str:
    runs: dict[int, list[list[int]]] = {}
    for queue, number in sorted(got.elements()):
        of_queue = runs.setdefault(queue, [])
        if of_queue and of_queue[-1][1] == number - 1:
            of_queue[-1][1] = number
        else:
            of_queue.append([number, number])
    queues: dict[str, list[str]] = {}
    for queue, of_queue in runs.items():
        text = " ".join(f"{low}-{high}" if low < high else f"{low}" for low, high in of_queue)
        queues.setdefault(text, []).append(str(queue))
    return "; ".join(f"q{','.join(ids)}: {text}" for text, ids in queues.items())


def parse(text: str) -> Deliveries:
    got = Deliveries()
    for part in filter(None, text.split("; ")):
        ids, runs = part.removeprefix("q").split(": ")
        for bounds in (run.split("-") for run in runs.split()):
            numbers = range(int(bounds[0]), int(bounds[-1]) + 1)
            got.update((int(queue), number) for queue in ids.split(",") for number in numbers)
    return got
