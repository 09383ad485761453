"""The manual's procedures. Each runs its commands, and tells the ledger what they have claimed."""

from . import (
    adoption,
    archive,
    backups,
    clocks,
    consumers,
    harm,
    hosts,
    links,
    outages,
    regions,
    scaling,
    security,
    settings,
    staging,
    topics,
)
from .registry import CLOSERS, PROCEDURES, Procedure, Role

__all__ = [
    "CLOSERS",
    "PROCEDURES",
    "Procedure",
    "Role",
    "adoption",
    "archive",
    "backups",
    "clocks",
    "consumers",
    "harm",
    "hosts",
    "links",
    "outages",
    "regions",
    "scaling",
    "security",
    "settings",
    "staging",
    "topics",
]
