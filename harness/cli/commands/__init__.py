"""The subcommands of `cutheal`, each in its own module or package, and the code that they share."""
