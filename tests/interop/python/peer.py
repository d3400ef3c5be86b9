"""Runs Aeron's C client and C driver, which the package pyaeron contains.

The roles, their options and their output are those of java/Peer.java.
"""

import signal
import sys
from collections.abc import Callable
from typing import Any

import pyaeron  # type: ignore[import-not-found]

Options = dict[str, str]

WORD = 2**64
END_OF_MESSAGE = 0x40


def mix(word: int) -> int:
    z = (word + 0x9E3779B97F4A7C15) % WORD
    z = (z ^ z >> 30) * 0xBF58476D1CE4E5B9 % WORD
    z = (z ^ z >> 27) * 0x94D049BB133111EB % WORD
    return z ^ z >> 31


def message(options: Options, index: int) -> bytes:
    """The same message as src/content.rs generates."""
    minimum, maximum = int(options["min"]), int(options["max"])
    key = mix(int(options["seed"]) ^ mix(index))
    length = (minimum, maximum)[index] if index < 2 else minimum + key % (maximum - minimum + 1)
    words = (mix(key + word).to_bytes(8, "little") for word in range(length // 8 + 1))
    return b"".join(words)[:length]


def driver(options: Options) -> None:
    with pyaeron.MediaDriver(dir=options["dir"], threading="shared"):
        print("READY")
        sys.stdin.read()


def publish(options: Options) -> None:
    idle = pyaeron.IdleStrategy.backoff()
    with pyaeron.Aeron(dir=options["dir"]) as aeron:
        is_exclusive = options.get("exclusive") == "true"
        add = aeron.add_exclusive_publication if is_exclusive else aeron.add_publication
        publication = add(options["channel"], int(options["stream"]))
        print("READY")
        for index in range(int(options["count"])):
            payload = message(options, index)
            while not publication.offer(payload):
                idle.idle(0)
        print("SENT", options["count"])
        while publication.is_connected:
            idle.idle(0)


def subscribe(options: Options) -> None:
    idle = pyaeron.IdleStrategy.backoff()
    received, partial = 0, bytearray()

    def on_fragment(fragment: Any, header: Any) -> None:
        nonlocal received
        partial.extend(bytes(fragment))
        if header.flags & END_OF_MESSAGE:
            if partial != message(options, received):
                raise ValueError(f"message {received} differs")
            partial.clear()
            received += 1

    with pyaeron.Aeron(dir=options["dir"]) as aeron:
        subscription = aeron.add_subscription(options["channel"], int(options["stream"]))
        print("READY")
        while received < int(options["count"]):
            # The package's own assembler loses a message whose fragments come in two polls.
            idle.idle(subscription.poll(on_fragment, 64, assemble=False))
        print("VERIFIED", received)


ROLES: dict[str, Callable[[Options], None]] = {
    "driver": driver,
    "publish": publish,
    "subscribe": subscribe,
}

if __name__ == "__main__":
    given = dict(argument.split("=", 1) for argument in sys.argv[2:])
    # The signal ends the process, so that no test hangs.
    signal.alarm(int(given.get("deadline", "60")))
    ROLES[sys.argv[1]](given)
    print("OK")
