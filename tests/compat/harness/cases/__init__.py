"""The cases; importing a module registers what it holds, so the order here is the order in which they are listed."""

from . import send, consume, group, quickstart, admin, lookup, messages, operate, filters, request_reply, go, retry, delay, transactions, spring, reverse, move, deploy, image, portable, reads, kill, failover, dedup, links, regions, quotas, scaling, switchover, ipv6, addresses, matrix, kubernetes, backup, archive, export, migrate, metrics, v5, lite, security, proxy_config, console, lite_tools, examples, differential, benchmark, benchmark_lite  # noqa: F401, I001
