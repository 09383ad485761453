"""`mqadmin diagnose` and `resendDeadLetters`, with published clients."""
