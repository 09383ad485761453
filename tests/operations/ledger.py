"""Who is owed which message, and why a message may be missing. Pure logic, without I/O or clocks.

Invariant: an acknowledged message is owed to each reader that subscribed to it, until that reader
receives it or is released. An owed message may be missing only if it has an excuse.

Invariant: a reader receives a message again only if it was in flight, or if a fork or a command has
taken the reader back to before it.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from enum import Enum

# The reader that is owed every message: it reads all topics from their start, at the end.
AUDIT = "audit"


class Kind(Enum):
    """The kinds of violations, the gravest first."""

    FOREIGN = "foreign"
    LOST = "lost"
    REORDERED = "reordered"
    RESURRECTED = "resurrected"
    DUPLICATED = "duplicated"
    INTRUDED = "intruded"
    CREATED = "created"
    UNRESTORABLE = "unrestorable"
    STUCK = "stuck"
    UNREPORTED = "unreported"
    REPLAYED = "replayed"
    REJECTED = "rejected"
    BLOATED = "bloated"
    DRIFTED = "drifted"
    UNCLEARED = "uncleared"


@dataclass(frozen=True)
class Violation:
    kind: Kind
    # A reader, a topic or a server.
    subject: str
    text: str

    def __str__(self) -> str:
        return f"{self.kind.value}: {self.subject}: {self.text}"


@dataclass(frozen=True, eq=False)
class Excuse:
    """A command or a retention that gave messages up."""

    reason: str
    # Whether the product has to report how many of them a reader missed.
    counted: bool = False


DISCARDED = Excuse("a restore of an earlier state")


@dataclass(eq=False)
class Message:
    topic: str
    body: str
    # A message group or a lite topic.
    key: str = ""
    ordered: bool = False
    # Delayed or transactional: it reaches its queue later than it is sent.
    pending: bool = False
    # A link stored it, and may store it again.
    copy: bool = False
    # Its topic deduplicates it, however often it is sent.
    unique: bool = False
    # A salvage has sent it again, perhaps more than once.
    resent: bool = False
    # The broker group that stores it; empty while that is unknown.
    home: str = ""
    number: int = 0
    acknowledged: bool = False
    consumed: bool = False
    excuses: set[Excuse] = field(default_factory=set)
    # The command that removed it for certain, so that nobody may receive it any more.
    removed_by: Excuse | None = None


@dataclass
class Subscription:
    # Which keys the reader may receive, and is owed.
    wants: Callable[[Message], bool] = lambda _: True
    ordered: bool = False
    # Whether the product knows the reader's position, and so can count what it misses.
    tracked: bool = False
    # An inactive subscription is owed nothing, and still limits what the reader may receive.
    active: bool = True
    owed: set[Message] = field(default_factory=set)
    # The messages that are no longer in flight: their offset is stored, or they are acknowledged.
    done: set[Message] = field(default_factory=set)
    # By key, the latest message that was received in order.
    latest: dict[str, Message] = field(default_factory=dict)


@dataclass(frozen=True)
class Mark:
    """The messages that a copy of the stores must contain, and those that it may contain."""

    certain: frozenset[Message] = frozenset()
    possible: frozenset[Message] = frozenset()
    # The readers' progress that it must contain.
    done: frozenset[tuple[str, Message]] = frozenset()


class Ledger:
    def __init__(self) -> None:
        self.messages: dict[tuple[str, str], Message] = {}
        self.subscriptions: dict[tuple[str, str], Subscription] = {}
        self._reported: Counter[str] = Counter()
        self._found: dict[tuple[Kind, str], Violation] = {}
        # By broker group, the messages that precede all of its forks.
        self._before_forks: dict[str, frozenset[Message]] = {}
        # Broadcasting readers that have taken a new client ID since a fork.
        self._renamed: set[str] = set()
        # Reader, topic and broker group of each offset of 0 that the reader never updates.
        self._left_at_start: set[tuple[str, str, str]] = set()
        # How many prefixes the bucket may have.
        self.prefixes_allowed = 0

    def flag(self, kind: Kind, subject: str, text: str) -> None:
        """Records the first violation of each kind and subject."""
        self._found.setdefault((kind, subject), Violation(kind, subject, text))

    def has_found(self, kind: Kind) -> bool:
        return any(it is kind for it, _ in self._found)

    def select(self, topic: str | None = None, home: str | None = None) -> list[Message]:
        """A message whose home is unknown counts for every broker group of its cluster."""
        cluster = home and home.partition("/")[0] + "/"
        return [
            it
            for it in self.messages.values()
            if topic in (None, it.topic)
            and (not cluster or it.home in ("", home) and it.topic.startswith(cluster))
        ]

    def subscribe(self, reader: str, topic: str, new: Subscription, backlog: bool = False) -> None:
        """With `backlog`, the reader is also owed the messages that the topic already has."""
        self.subscriptions[reader, topic] = new
        if backlog:
            new.owed |= {it for it in self.retained(topic) if new.wants(it)}

    def is_subscribed(self, reader: str, topic: str) -> bool:
        found = self.subscriptions.get((reader, topic))
        return found is not None and found.active

    def unsubscribe(self, reader: str) -> None:
        for (name, _), subscription in self.subscriptions.items():
            if name == reader:
                subscription.active = False
                subscription.owed.clear()

    def release(self, reader: str, messages: Iterable[Message]) -> None:
        """Gives messages up for one reader only."""
        for message in messages:
            if subscription := self.subscriptions.get((reader, message.topic)):
                subscription.owed.discard(message)

    def sending(self, message: Message) -> Message:
        """From now on the message may be received."""
        message.number = len(self.messages)
        self.messages[message.topic, message.body] = message
        self.subscriptions.setdefault((AUDIT, message.topic), Subscription())
        return message

    def acknowledged(self, message: Message) -> None:
        message.acknowledged = True
        for (_, topic), subscription in self.subscriptions.items():
            if topic == message.topic and subscription.active and subscription.wants(message):
                subscription.owed.add(message)

    def received(self, reader: str, topic: str, body: str) -> None:
        message = self.messages.get((topic, body))
        subscription = self.subscriptions.get((reader, topic))
        if message is None:
            return self.flag(Kind.FOREIGN, reader, f"{body!r} was never sent to {topic}")
        if subscription is None or not subscription.wants(message):
            return self.flag(Kind.FOREIGN, reader, f"received {body!r} without subscribing to it")
        if message.removed_by:
            text = f"received {body!r} after {message.removed_by.reason}"
            self.flag(Kind.RESURRECTED, reader, text)
        # A message that was given up may have come back by other means, at another offset.
        if message in subscription.done and not (message.copy or message.resent or message.excuses):
            self.flag(Kind.REPLAYED, reader, f"received {body!r} of {topic} again")
        message.consumed |= reader != AUDIT
        # Delivery is at-least-once, so only the first one has to be in order.
        if message in subscription.owed and subscription.ordered and message.ordered:
            latest = subscription.latest.get(message.key)
            if latest and latest.ordered and latest.number > message.number:
                self.flag(Kind.REORDERED, reader, f"received {latest.body!r} before {body!r}")
            else:
                subscription.latest[message.key] = message
        subscription.owed.discard(message)

    def completed(self, reader: str, topic: str, bodies: Iterable[str]) -> None:
        """The reader has stored its offset beyond these messages, or has acknowledged them."""
        found = (self.messages.get((topic, body)) for body in bodies)
        self.subscriptions[reader, topic].done.update(filter(None, found))

    def rewind(self, reader: str, messages: Iterable[Message]) -> None:
        """The reader may receive these messages once more."""
        for message in messages:
            if subscription := self.subscriptions.get((reader, message.topic)):
                subscription.done.discard(message)

    def fork(self, home: str, mark: Mark) -> None:
        """A broker group continues from `mark`, so its readers may repeat what they did since."""
        stored = self.select(home=home)
        for reader in {name for name, _ in self.subscriptions}:
            self.rewind(reader, (it for it in stored if (reader, it) not in mark.done))
        # The broker's record that such a reader has passed the earlier forks may be lost too.
        for reader in self._renamed:
            self.rewind(reader, (it for it in self.beyond_forks() if it in stored))
        for reader, topic, where in self._left_at_start:
            if where in ("", home):
                self.rewind(reader, (it for it in stored if it.topic == topic))
        # A pending message may reach its queue after the fork, unless a reader had it before.
        read = {it for _, it in mark.done}
        before = frozenset(it for it in mark.certain if not it.pending or it in read)
        self._before_forks[home] = self._before_forks.get(home, before) & before

    def left_at_start(self, reader: str, topic: str, home: str = "") -> None:
        """A reader that commits nothing has been given an offset, to which a fork returns it.

        Without `home`, that applies to every broker group.
        """
        self._left_at_start.add((reader, topic, home))

    def renamed(self, reader: str) -> None:
        """A broadcasting reader has a new client ID."""
        if self._before_forks:
            self._renamed.add(reader)

    def beyond_forks(self) -> list[Message]:
        """What a broadcasting consumer may receive again under each new client ID."""
        forks = self._before_forks.items()
        return [it for home, before in forks for it in self.select(home=home) if it not in before]

    def stored(self, topic: str, bodies: Iterable[str]) -> None:
        """One pass over all queues of the topic has found these bodies."""
        for body, count in Counter(bodies).items():
            message = self.messages.get((topic, body))
            if count > 1 and message and message.unique and not (message.copy or message.resent):
                self.flag(Kind.DUPLICATED, topic, f"{body!r} is stored {count} times")

    def archived(self, prefixes: Iterable[str]) -> None:
        """The bucket has these prefixes. Each of them holds a copy of a broker group's messages."""
        if len(found := sorted(prefixes)) > self.prefixes_allowed:
            text = f"it has the prefixes {', '.join(found)}; {self.prefixes_allowed} are explained"
            self.flag(Kind.BLOATED, "bucket", text)

    def give_up(self, messages: Iterable[Message], excuse: Excuse, removed: bool = False) -> None:
        """With `removed`, the command has claimed that the messages no longer exist."""
        for message in messages:
            message.excuses.add(excuse)
            if removed and message.acknowledged and not (message.pending or message.copy):
                message.removed_by = message.removed_by or excuse

    def reinstate(self, messages: Iterable[Message], excuse: Excuse) -> None:
        """A command has claimed to bring the messages back. They follow later ones."""
        for message in messages:
            message.excuses.discard(excuse)
            message.removed_by, message.ordered = None, False

    def reported(self, reader: str, count: int) -> None:
        """The product has reported that this reader misses `count` more messages."""
        self._reported[reader] += count

    def mark(self, home: str, begun: Mark | None = None) -> Mark:
        """What a broker group has now. `begun` is the mark from when a copy of it began."""
        possible = frozenset(it for it in self.select(home=home) if it.removed_by is not DISCARDED)
        certain = frozenset(it for it in possible if it.acknowledged and not it.excuses)
        if begun:
            return Mark(begun.certain, possible, begun.done)
        subscriptions = self.subscriptions.items()
        done = frozenset((reader, it) for (reader, _), its in subscriptions for it in its.done)
        return Mark(certain, possible, done)

    def roll_back(self, home: str, mark: Mark) -> None:
        """A broker group has been replaced with the state at `mark`."""
        self.fork(home, mark)
        for message in self.select(home=home):
            # The restored state may predate a purge or a deletion.
            message.removed_by, message.ordered = None, False
            if message in mark.certain and message.home:
                message.excuses.discard(DISCARDED)
            else:
                removed = bool(message.home) and message not in mark.possible
                self.give_up([message], DISCARDED, removed)

    def retained(self, topic: str) -> list[Message]:
        """The messages that the topic must still have."""
        audit = self.subscriptions.get((AUDIT, topic))
        return [it for it in audit.owed if not it.excuses] if audit else []

    def is_settled(self) -> bool:
        """Whether waiting longer could not improve the verdict."""
        return not self._missing()

    def verdict(self) -> list[Violation]:
        """All violations, once the readers have received what they can."""
        kinds = list(Kind)
        return sorted(
            [*self._found.values(), *self._missing()], key=lambda it: kinds.index(it.kind)
        )

    def _missing(self) -> list[Violation]:
        lost: dict[str, list[Message]] = {}
        counted: dict[str, list[Message]] = {}
        for (reader, _), subscription in self.subscriptions.items():
            for message in sorted(subscription.owed, key=lambda it: it.number):
                if not message.excuses:
                    lost.setdefault(reader, []).append(message)
                elif subscription.tracked and all(it.counted for it in message.excuses):
                    counted.setdefault(reader, []).append(message)
        found = [Violation(Kind.LOST, reader, _describe(its)) for reader, its in lost.items()]
        for reader, its in counted.items():
            if len(its) > self._reported[reader]:
                reasons = " and ".join(sorted({by.reason for it in its for by in it.excuses}))
                text = f"{_describe(its)}, after {reasons}; reported: {self._reported[reader]}"
                found.append(Violation(Kind.UNREPORTED, reader, text))
        return found


def _describe(messages: list[Message]) -> str:
    first = messages[0]
    where = f"{first.topic} in {first.home}" if first.home else first.topic
    return f"missed {len(messages)} message(s), the first {first.body!r} of {where}"
