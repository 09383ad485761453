"""The tests and tools that are written in Python."""
