"""The blocking API, which runs each connection on a background thread."""
