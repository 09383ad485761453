"""Scenarios for the features of RocketMQ 5.x clients, shared by all SDKs."""
