"""Ready-made workload clients, which map the operations of each model to calls of a client library."""

from collections.abc import Mapping

from cutheal.harness.workload.clients.function_client import FunctionClient, Functions

Store = Mapping[str, Functions]
"""The functions for each model that a store supports, by model name."""

REGISTER_MODELS = ("register", "map", "acknowledged", "sessions", "deletes", "staleness", "eventual")
"""The models whose operations read, write and delete single values."""

__all__ = ["REGISTER_MODELS", "FunctionClient", "Functions", "Store"]
