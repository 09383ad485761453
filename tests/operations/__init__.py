"""The operator test: random sequences of the manual's procedures, checked against a ledger."""
