"""Sends to an echo service until the leader has changed, and checks that each message is answered
once. One thread keeps many messages in flight, and another makes requests.

`cargo xtask check clients` runs it with the members as its argument, and kills the leader after
the line "running". The last line is the number of messages.
"""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import coracle

IN_FLIGHT, BEFORE_KILL, AFTER_KILL, MESSAGES_MAX = 32, 500, 500, 1 << 24


def send_across_election(cluster: coracle.Connection) -> int:
    waiting: dict[int, bytes] = {}
    sent, answered, last = 0, 0, MESSAGES_MAX
    while answered < last:
        while sent < last and len(waiting) < IN_FLIGHT:
            sent += 1
            message = b"message %d" % sent
            waiting[cluster.send(message)] = message
        received = cluster.receive(60)
        if isinstance(received, coracle.Answer):
            assert waiting.pop(received.number) == received.payload
            answered += 1
            if answered == BEFORE_KILL:
                print("running", flush=True)
        else:
            assert isinstance(received, (coracle.NewLeader, coracle.NewSession)), received
            if answered >= BEFORE_KILL:
                last = min(last, sent + AFTER_KILL)
    assert last < MESSAGES_MAX, "the leader did not change"
    return sent


def request_until(cluster: coracle.Connection, stop: threading.Event) -> int:
    count = 0
    while not stop.is_set():
        count += 1
        message = b"request %d" % count
        assert cluster.request(message) == message
    return count


def main() -> None:
    with ThreadPoolExecutor() as pool, coracle.connect(sys.argv[1], timeout=60) as cluster:
        stop = threading.Event()
        requests = pool.submit(request_until, cluster, stop)
        sent = send_across_election(cluster)
        stop.set()
        print(sent + requests.result())


if __name__ == "__main__":
    main()
