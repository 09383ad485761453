"""The manual's procedures. Each runs its commands, and tells the ledger what they have claimed."""

from . import (
    adoption,
    archive,
    backups,
    consumers,
    links,
    outages,
    regions,
    scaling,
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
    "consumers",
    "links",
    "outages",
    "regions",
    "scaling",
    "staging",
    "topics",
]
