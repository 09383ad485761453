"""The web console. The scenarios are in `harness.console`."""

from ..console import benchmark, test_access, test_api, test_pages
from ..console.browser import TOOLS
from ..registry import JAVA, plain_case

plain_case("console/pages", (*TOOLS, *JAVA), shared=False, only="ours", waits=15)(test_pages.pages)
plain_case("console/access", TOOLS, shared=False, only="ours")(test_access.access)
plain_case("console/api", shared=False, only="ours")(test_api.api)
plain_case("console/benchmark", TOOLS, shared=False, only="ours", is_long=True, alone=True)(
    benchmark.measure
)
