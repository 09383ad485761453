"""The web console: its API, and its pages in headless Chromium."""
