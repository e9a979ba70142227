"""Mocks of servers, file systems and hardware."""
