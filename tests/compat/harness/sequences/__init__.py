"""Seeded sequences of what applications and operators do, for the differential test."""
