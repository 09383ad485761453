"""Diagnoses of consumer groups and messages, each staged with the clients that can cause it."""

from functools import partial

from ..diagnosis import test_causes as causes
from ..diagnosis import test_healthy as healthy
from ..diagnosis import test_messages as messages
from ..diagnosis.stage import Scenario, play
from ..registry import JAVA, plain_case
from ..security.clients import GO_CLIENT, JAVA_CLIENT, OLD_JAVA_CLIENT
from ..v5.clients import JAVA_SDK, REMOTING, Sdk

# The least `consumerProblemAfter` that a broker accepts, in seconds.
_LEAST_PROBLEM_AFTER = 30

_ANY: list[Scenario] = [causes.hung, causes.differing, causes.limited, causes.offline]
_REMOTING: list[Scenario] = [*_ANY, causes.failing_in_order, causes.shared_id]
_JAVA: list[Scenario] = [*_REMOTING, causes.unread, causes.locked]
_STATES: list[Scenario] = [messages.filtered, messages.skipped, messages.retrying, messages.dead]
_CALM: list[Scenario] = [healthy.idle, healthy.slow, healthy.rolling, healthy.reset]

PLANS: dict[str, dict[Sdk, list[Scenario]]] = {
    "short": {
        JAVA_CLIENT: [causes.unread, causes.locked, messages.pending, *_STATES],
        GO_CLIENT: [causes.hung, causes.differing],
    },
    "causes-java": {JAVA_CLIENT: _JAVA},
    "causes-java-4": {OLD_JAVA_CLIENT: _JAVA},
    "causes-go": {GO_CLIENT: _REMOTING},
    "causes-pop": {
        JAVA_SDK: [*_ANY, causes.failing_in_order, causes.never_receiving],
        REMOTING: [causes.differing, causes.limited],
    },
    "healthy": {
        JAVA_CLIENT: [*_CALM, healthy.leader_kill],
        JAVA_SDK: _CALM,
        GO_CLIENT: [healthy.idle, healthy.reset],
        REMOTING: [healthy.idle, healthy.reset],
    },
    "messages": {
        JAVA_CLIENT: [messages.pending, messages.started_later, *_STATES],
        JAVA_SDK: [messages.started_later, *_STATES],
        GO_CLIENT: [messages.retrying],
    },
    "resend": {JAVA_CLIENT: [messages.resend]},
}

for _name, _plan in PLANS.items():
    _is_long = _name not in ("short", "resend")
    _register = plain_case(
        f"diagnosis/{_name}", (*JAVA, "go"), shared=False, only="ours", waits=60, is_long=_is_long
    )
    _problem_after = healthy.PROBLEM_AFTER if _name == "healthy" else _LEAST_PROBLEM_AFTER
    _register(partial(play, plan=_plan, problem_after=_problem_after))
