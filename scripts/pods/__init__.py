"""Runs the pods of a real Kubernetes control plane as processes, each in a network namespace of its own."""
