"""Runs a blocking worker's handlers in child processes."""
