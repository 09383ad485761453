"""Seeded sequences of consumers and operators, compared with a recording of RocketMQ."""

from collections.abc import Iterable

from .. import observations
from ..clusters import OurCluster
from ..paths import COMPAT, PROJECT
from ..process import check
from ..registry import JAVA, Context, plain_case
from ..sequences import deliveries, driver, rules, steps

RECORDING = COMPAT / "recorded" / "sequences.txt"
MANUAL = PROJECT / "docs" / "consumer-positions.md"
SEEDS = range(100)
# Together they have all `features` of `SEEDS`.
SHORT_SEEDS = (25, 27, 37, 39, 40, 50, 53, 63, 66, 69, 74, 86)


@plain_case("differential/sequences", JAVA, shared=False, only="ours", waits=15)
def some_sequences(ctx: Context) -> None:
    missing = features(SEEDS) - features(SHORT_SEEDS)
    check(not missing, f"SHORT_SEEDS lack {sorted(missing)}")
    compare(ctx, SHORT_SEEDS)
    manual = MANUAL.read_text(encoding="utf-8")
    section = manual.partition("## Differences from RocketMQ")[2].partition("\n## ")[0]
    unlisted = [rule for rule in rules.RULES if f"| **{rule}** |" not in section]
    check(not unlisted, f"{MANUAL.name} has no row for {unlisted}")


@plain_case("differential/all-sequences", JAVA, shared=False, only="ours", is_long=True, alone=True)
def all_sequences(ctx: Context) -> None:
    if ctx.record:
        stock = driver.StockBroker(ctx.work / "stock", settings=driver.SETTINGS)
        observations.save(RECORDING, driver.observe(stock, generate(SEEDS), ctx.work))
    unused = set(rules.RULES) - compare(ctx, SEEDS)
    check(not unused, f"allowed, but not observed: {sorted(unused)}")


def generate(seeds: Iterable[int]) -> dict[int, list[str]]:
    return {seed: steps.generate(seed) for seed in seeds}


def features(seeds: Iterable[int]) -> set[str]:
    """For each kind of consumer: its start positions, and the actions while online and offline."""
    found = set()
    for create, *others in generate(seeds).values():
        _, _, kind, position = create.split()
        found.add(f"{kind} {position}")
        state = "offline"
        for action in (step.replace(",", " ").split()[0] for step in others):
            found.add(f"{kind} {action} {state}")
            state = {"start": "online", "stop": "offline"}.get(action, state)
    return found


def compare(ctx: Context, seeds: Iterable[int]) -> set[str]:
    """Fails on a difference that no rule allows. Returns the rules that applied."""
    sequences = generate(seeds)
    cluster = OurCluster(ctx.work / "ours", settings=driver.SETTINGS)
    ours = driver.observe(cluster, sequences, ctx.work)
    observations.save(ctx.work / "ours.txt", ours)
    recorded = observations.load(RECORDING)
    used, unexpected = set(), []
    for seed, sequence in sequences.items():
        for index, step in enumerate(sequence):
            path = driver.path_of(seed, index, step)
            check(path in recorded, f"{path} is not recorded; use --record all-sequences")
            if recorded[path] != ours[path]:
                history = sequence[: index + 1]
                got = (deliveries.parse(side[path]) for side in (recorded, ours))
                applied = rules.rules_for(history, *got)
                used |= applied
                if not applied:
                    difference = observations.Difference(path, recorded[path], ours[path])
                    unexpected.append(f"{difference}\n  after {' / '.join(history)}")
    check(not unexpected, "\n".join([f"{len(unexpected)} differences:", *unexpected]))
    return used
