"""Failover as applications see it, with each member in a network namespace of its own."""
