"""Which tests `test.sh` runs by default. `--rest` adds the second tier, and `--full` the third.

The first tier has a test of each guarantee, and has ten minutes on two cores. It needs neither
root, a browser, an S3 server, Kubernetes nor the binaries of earlier releases.
"""

import re
from collections.abc import Iterable
from enum import Enum

from .jobs import Job


class Tier(Enum):
    FIRST = "first"
    REST = "rest"
    FULL = "full"


# The jobs of these steps are in the first tier, except for `SLOW`. The linters are not: they
# check no guarantee, and would be a fifth of a first run.
FIRST_STEPS = {"format", "tools", "unit", "sim"}
# Here and below, a pattern matches the beginning of a job's name.
SLOW = [
    r"runner",
    # These test the simulator and its checkers, and not the product.
    r"tests/sim/(determinism|teeth) ",
    # The longest searches. The shorter ones check the same invariants.
    r"tests/sim/seeds invariants_hold(_through_switchovers)?$",
    r"tests/sim/seeds history_survives_a_change_of_region",
]
# By guarantee, the jobs of other steps that are in the first tier.
GUARANTEES = {
    "durability": [
        r"tests/cluster failover::the_leader_is_killed_once",
        r"tests/crash killed::all_members_are_killed_under_load",
        r"tests/crash lost_entries::(torn_writes|a_corrupt_last_entry_is_not_voted_away$)",
        r"tests/crash wiped::",
    ],
    "repair of corruption": [r"tests/crash damaged::the_state_is_rebuilt"],
    "ordering, deposed leaders": [
        r"tests/cluster followers::a_leader_without_followers",
        r"tests/cluster locks::owners_survive",
        r"tests/crash paused::a_frozen_leader_wakes",
    ],
    "consumer offsets": [
        r"tests/cluster offsets::consumer_offsets_survive",
        r"tests/cluster (rewind|starts)::",
    ],
    "delays, transactions, recalls": [
        r"tests/bad_input transactions::",
        r"tests/cluster clocks::a_wrong_leader_clock",
        r"tests/cluster recalls::",
    ],
    "POP and lite topics": [
        r"tests/cluster lite::a_session_survives_a_leader_kill",
        r"tests/cluster simple_consumer::receipts_and_long_polls",
    ],
    "availability and routes": [
        r"tests/cluster forwarding::a_follower_takes_every_request",
        r"tests/cluster nameservers::(a_restarted|stale_messages)",
        r"tests/cluster reads::the_last_member_serves_reads",
    ],
    "regions and links": [
        r"tests/cluster links::(a_mesh_of_three|a_trimmed_source)",
        r"tests/cluster regions::histories::(consumers_from_before_a_takeover|salvage)",
    ],
    "procedures": [r"first command", r"operator (pull|POP|restore)"],
    "stores of earlier releases": [r"tests/upgrade archived::a_store_of_format_14_opens"],
    "published clients": [r"compat, first tier"],
}
# Only `--full` runs these. Each repeats a test of another tier with another version or size.
REPEATED = [
    # The last release remains, and the stores of all formats are still opened.
    r"tests/upgrade rolling::groups_of_format_(1|2|5|13)_",
    # `mixed` draws from the same faults, and `tests/cluster regions::` has switchovers under load.
    r"tests/chaos (alone|regions)$",
    # `tests/storage`, `crash` and `partition` have each of these faults alone.
    r"tests/chaos (small_disks|partial)$",
    # Other tests kill the leader once, or all members under load.
    r"tests/cluster (failover::the_leader_is_killed_repeatedly|preloaded::)",
]
# The cases of `tests/compat/run.sh` in the first tier.
COMPAT = [
    *(
        f"java-5.5.0/{case}"
        for case in (
            *("sync", "async", "batch", "oneway", "ordered", "tags", "sql92", "lite-pull"),
            *("broadcast", "resume", "delay", "timers", "transactions", "request-reply"),
        )
    ),
    *(f"go/{case}" for case in ("sync", "batch", "orderly", "transactions", "send-back")),
    # The brackets make it a pattern. A plain name also selects the cases that begin with it.
    "sdk-python/feature[s]",
    "differential/pop",
    "dedup/kill",
]
# The tests that use `time_targets`. Only `--timed` and `--full` judge their times.
TIMED = [
    r"broker/in_process (group::|holders::the_remainder|grpc::consumers::polls_may_be_short)",
    r"client/cluster sending::",
    r"tests/cluster (followers::a_leader_without|forwarding::a_frozen|handover::a_rolling)",
    r"tests/cluster (calm::|nameservers::a_(dead|restarted)|reads::)",
    r"tests/partition a_member_alone",
]
_FAST = [pattern for patterns in GUARANTEES.values() for pattern in patterns]


def tier_of(job: Job) -> Tier:
    if any(re.match(it, job.name) for it in REPEATED):
        return Tier.FULL
    is_first_step = job.step in FIRST_STEPS
    is_listed = any(re.match(it, job.name) for it in (SLOW if is_first_step else _FAST))
    return Tier.FIRST if is_first_step != is_listed else Tier.REST


def is_timed(job: Job) -> bool:
    return any(re.match(it, job.name) for it in TIMED)


def unmatched(jobs: Iterable[Job]) -> list[str]:
    """The patterns that match none of all jobs. A renamed test must not change its tier unseen."""
    names = [job.name for job in jobs]
    patterns = SLOW + _FAST + REPEATED + TIMED
    return [it for it in patterns if not any(re.match(it, name) for name in names)]
