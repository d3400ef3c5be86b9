"""Sends messages to the members that the first argument lists, and prints the answers."""

import sys

import coracle

with coracle.connect(sys.argv[1] if len(sys.argv) > 1 else "localhost") as cluster:
    print(cluster.request(b"hello").decode())

    # Many messages in flight: the answers arrive through receive.
    waiting = {cluster.send(word) for word in (b"one", b"two")}
    while waiting:
        received = cluster.receive()
        if isinstance(received, coracle.Answer):
            waiting.remove(received.number)
            print(received.payload.decode())
