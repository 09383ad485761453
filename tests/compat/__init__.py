"""Compatibility tests with published clients."""
