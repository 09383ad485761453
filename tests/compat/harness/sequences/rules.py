"""The intended differences. In each, RaftMQ delivers messages that RocketMQ skips."""

from dataclasses import dataclass

from .deliveries import Deliveries

# docs/consumer-positions.md has a row for each.
KEPT_OFFSET = "A consumer keeps its offset while its topic is recreated"
RECREATED = "A topic is recreated while its consumer group is offline"
ADDED = "Queues are added while a consumer group is offline"
EMPTY = "A consumer group stops before a queue's first message"
ABANDONED_PULL = "An offset reset follows a restart or a seek"
RULES = (KEPT_OFFSET, RECREATED, ADDED, EMPTY, ABANDONED_PULL)


def rules_for(steps: list[str], rocketmq: Deliveries, raftmq: Deliveries) -> set[str]:
    """The rules that explain the last step's difference. Empty unless they explain all of it.

    Where a rule applies, RaftMQ has to deliver each unread message of the queue exactly once, and
    RocketMQ the same without the first ones.
    """
    history = _History(steps[0])
    for step in steps[1:]:
        history.apply(step)
    rules = set()
    for index in {index for index, _ in (rocketmq - raftmq) + (raftmq - rocketmq)}:
        queue = history.queues[index]
        theirs, ours = _numbers(rocketmq, index), _numbers(raftmq, index)
        is_complete = ours == list(range(queue.unread, history.sent))
        is_suffix = len(theirs) < len(ours) and theirs == ours[len(ours) - len(theirs) :]
        if not (queue.rule and is_complete and is_suffix):
            return set()
        rules.add(queue.rule)
    return rules


def _numbers(got: Deliveries, queue: int) -> list[int]:
    return sorted(number for of, number in got.elements() if of == queue)


@dataclass
class _Queue:
    # The lowest number that the queue has, or will get.
    first: int
    unread: int
    # Why the consumer group has no offset on RocketMQ. That matters only after messages have
    # expired: until then, RocketMQ starts the group at offset 0.
    lacks_offset: str | None = None
    rule: str | None = None


class _History:
    """Follows a sequence, and knows which rule applies to each queue in the latest step."""

    def __init__(self, create: str):
        _, queues, kind, position = create.split()
        self.queues = [_Queue(0, 0) for _ in range(int(queues))]
        self.is_broadcasting = kind == "broadcast"
        self.starts_at_end = not self.is_broadcasting and position == "last_offset"
        self.sent = 0
        self.has_run = self.has_file = self.is_online = False
        self.has_abandoned_pull = self.has_consumed = False

    def apply(self, step: str) -> None:
        for queue in self.queues if self.is_online else []:
            queue.unread = self.sent
            # Without a rule, RocketMQ's consumer has read the queue's backlog and committed.
            if self.has_consumed or (not queue.rule and queue.first < self.sent):
                queue.rule = queue.lacks_offset = None
        self.has_consumed = False
        for name, *argument in (action.split() for action in step.split(", ")):
            self.perform(name, int(argument[0]) if argument else 0)

    def perform(self, name: str, number: int) -> None:
        match name:
            case "send" | "hang":
                self.sent += 2 if name == "hang" else number
                self.has_abandoned_pull, self.has_consumed = False, self.is_online
            case "start":
                for queue in self.queues:
                    if not self.has_run and queue.first == self.sent:
                        queue.lacks_offset = EMPTY
                self.has_run = self.is_online = True
                self.has_file = self.is_broadcasting
            case "stop":
                self.is_online, self.has_abandoned_pull = False, True
            case "forget" | "seek" | "rewind" | "advance" | "skip":
                is_lost = name == "rewind" and self.is_online and self.has_abandoned_pull
                for queue in self.queues:
                    queue.lacks_offset, queue.rule = None, ABANDONED_PULL if is_lost else None
                    queue.unread = max(queue.first, number)
                self.has_file &= name != "forget"
                self.has_abandoned_pull |= name == "seek"
            case "grow":
                why = EMPTY if self.is_online else ADDED if self.has_run else None
                self.queues += [_Queue(self.sent, self.sent, why) for _ in range(number)]
            case "recreate":
                why = RECREATED if self.has_run else None
                rule = KEPT_OFFSET if self.is_online or self.has_file else None
                self.queues = [_Queue(self.sent, self.sent, why, rule) for _ in self.queues]
                self.sent += number
            case "expire":
                for queue in self.queues:
                    queue.first = queue.unread = self.sent
                    if self.starts_at_end:
                        queue.rule = queue.lacks_offset
