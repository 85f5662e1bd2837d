"""The rounds of the scenarios that need more than one function, in a module for each scenario."""
