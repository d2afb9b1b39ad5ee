"""The parts of large-data.py."""
