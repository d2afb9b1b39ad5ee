"""The parts of ageing-cluster.py."""
