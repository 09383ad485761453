"""Access control and TLS, as the published clients and tools use them."""
