"""What the tests of `mqadmin adoptBroker` share."""
