"""The protocol and all client behavior, without I/O. Both APIs are built on it."""
