"""The small clients that are the `node.api` of the ready-made systems.

The client library is often what a test is about, so no system needs one in order to start or to find its
leader. These use the server's HTTP endpoint or command-line tool. Where it has neither, or only a tool that
takes seconds to start, they speak the few messages of its protocol that are needed.
"""
