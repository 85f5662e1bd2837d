"""The classes with which users describe what runs as the nodes of a cluster. `resolver/` reads them.

An `ExternalProgram` describes a system under test: how a node is started (`Wsgi`, `Function`, `Command`,
`Container`), when it is ready (`TcpOpen`, `HttpOk`, `LogLine` or a predicate), and how its state is read.
A `DistributedSystem` describes several such programs as one whole, and `Compose` reads them from a file.
"""
