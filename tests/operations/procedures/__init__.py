"""The manual's procedures. Each runs its commands, and tells the ledger what they have claimed."""

from . import archive, backups, consumers, links, outages, regions, scaling, staging, topics
from .registry import CLOSERS, PROCEDURES, Procedure, Role

__all__ = [
    "CLOSERS",
    "PROCEDURES",
    "Procedure",
    "Role",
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
