"""`cluster.check_replication`: do writes and deletes reach every node of a store, whatever the fault?"""
