//! TLS for all ports: settings, certificates that reload, and bounded handshakes.
