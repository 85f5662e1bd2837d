"""A node that logs every line and datagram that it receives, and acknowledges each with `ok`.

A line that starts with `quiet` gets no reply. `forward s2 TEXT` makes the node send `TEXT` to another node.
"""

import socket
import sys
import threading

PORT = 7000


def log(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def serve_connection(connection: socket.socket) -> None:
    with connection, connection.makefile("rb") as lines:
        try:
            for line in lines:
                text = line.decode().strip()
                log(f"got {text[-100:]}")
                if text.startswith("forward "):
                    _, peer, message = text.split(maxsplit=2)
                    threading.Thread(target=send_to_peer, args=(peer, message)).start()
                if not text.startswith("quiet"):
                    connection.sendall(b"ok\n")
        except ConnectionError:
            log("a connection was reset")


def send_to_peer(peer: str, message: str) -> None:
    try:
        with socket.create_connection((peer, PORT)) as connection:
            connection.sendall(f"{message}\n".encode())
            log(f"the peer replied {connection.recv(100)!r}")
    except ConnectionError:
        log("the peer is gone")


def serve_datagrams(datagrams: socket.socket) -> None:
    while True:
        data, sender = datagrams.recvfrom(65_535)
        log(f"got {data.decode()[-100:]}")
        datagrams.sendto(b"ok " + data[-20:], sender)


def main() -> None:
    listener = socket.create_server(("", PORT))
    datagrams = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    datagrams.bind(("", PORT))
    threading.Thread(target=serve_datagrams, args=(datagrams,)).start()
    log("listening")
    while True:
        threading.Thread(target=serve_connection, args=(listener.accept()[0],)).start()


if __name__ == "__main__":
    main()
