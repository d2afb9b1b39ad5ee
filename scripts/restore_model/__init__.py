"""The parts of restore-model.py."""
