"""Lints, tests and packages the SDKs, and runs their shared scenarios."""
