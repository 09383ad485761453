"""Adding and retiring broker groups. The scenarios are in `harness.scaling`."""

from functools import partial

from ..registry import JAVA, plain_case
from ..scaling import test_commands, test_load

_case = partial(plain_case, shared=False, only="ours")
_case("scaling/commands", waits=10)(test_commands.commands)
_case("scaling/keys", ("go",), waits=15)(test_load.keys)
_case("scaling/lifecycle", (*JAVA, "go"), waits=240, is_long=True)(test_load.lifecycle)
