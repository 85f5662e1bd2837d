"""Table tests of the pure rules of a replication check. They start no process."""
