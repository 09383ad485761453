"""Measures the packaged binary, and writes every measured figure of the manual."""
