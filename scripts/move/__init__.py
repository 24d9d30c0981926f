"""Shared code of the demo, the proof and the benchmark of a move from Kafka to Klamm."""
