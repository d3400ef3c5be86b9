"""Tests of the package with a cluster whose service is `echo`.

`.ci/clients` runs them, and lists the members in the variable MEMBERS.
"""

import multiprocessing
import os
import pickle
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import unittest

import coracle

MEMBERS = os.environ["MEMBERS"]


def request_in_own_connection(message: bytes) -> bytes:
    with coracle.connect(MEMBERS) as cluster:
        return cluster.request(message)


class ConnectionTest(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.directory = directory.name
        self.driver = f"embedded:{self.directory}"

    def start_client(self, statement: str) -> subprocess.Popen[bytes]:
        """Starts a process that connects and then runs the statement."""
        connect = f"cluster = coracle.connect({MEMBERS!r}, driver={self.driver!r})"
        program = f"import coracle; {connect}; print(flush=True); {statement}"
        client = subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE)
        self.addCleanup(client.communicate)
        self.addCleanup(client.kill)
        assert client.stdout is not None and client.stdout.readline()
        return client

    def press_ctrl_c_soon(self) -> None:
        """The timer's thread can run only if the waiting call has released the GIL."""
        previous = signal.signal(signal.SIGINT, signal.default_int_handler)
        self.addCleanup(signal.signal, signal.SIGINT, previous)
        threading.Timer(0.2, os.kill, (os.getpid(), signal.SIGINT)).start()

    def silent_member(self) -> str:
        member = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.addCleanup(member.close)
        member.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{member.getsockname()[1]}"

    def test_a_request_that_has_timed_out_can_be_waited_for(self) -> None:
        with coracle.connect(MEMBERS) as cluster:
            with self.assertRaises(coracle.AnswerTimeout) as timeout:
                for _ in range(100):
                    cluster.request(b"late", timeout=0)
            self.assertEqual(cluster.wait(timeout.exception.pending), b"late")
            self.assertIsNone(pickle.loads(pickle.dumps(timeout.exception)).pending)

    def test_ctrl_c_interrupts_receive_and_the_connection_continues(self) -> None:
        with coracle.connect(MEMBERS) as cluster:
            self.press_ctrl_c_soon()
            self.assertRaises(KeyboardInterrupt, cluster.receive, 30)
            number = cluster.send(bytearray(b"a"))
            self.assertEqual(cluster.receive(30), coracle.Answer(number, b"a"))

    def test_ctrl_c_interrupts_connect_and_no_file_is_left(self) -> None:
        self.press_ctrl_c_soon()
        with self.assertRaises(KeyboardInterrupt):
            coracle.connect(self.silent_member(), driver=self.driver)
        self.assertEqual(os.listdir(self.directory), [])

    def test_a_connect_timeout_is_a_timeout_error(self) -> None:
        with self.assertRaisesRegex(TimeoutError, "no leader among 0=127.0.0.1"):
            coracle.connect(self.silent_member(), connect_timeout=0.1)

    def test_close_ends_the_wait_of_another_thread(self) -> None:
        cluster = coracle.connect(MEMBERS)
        threading.Timer(0.1, cluster.close).start()
        self.assertRaises(coracle.Closed, cluster.receive, 30)

    def test_the_longest_message_is_answered_and_a_longer_one_is_refused(self) -> None:
        with coracle.connect(MEMBERS) as cluster:
            message = os.urandom(cluster.longest_message)
            self.assertRaises(coracle.MessageTooLong, cluster.request, message + b"!")
            self.assertEqual(cluster.request(message), message)

    def test_connections_to_one_cluster_name_the_same_log(self) -> None:
        with coracle.connect(MEMBERS) as one, coracle.connect(MEMBERS) as other:
            self.assertRegex(one.log_id or "", "^[0-9a-f]{16}$")
            self.assertEqual(one.log_id, other.log_id)

    def test_without_numbers_the_echo_is_a_message(self) -> None:
        with coracle.connect(MEMBERS, numbered=False) as cluster:
            self.assertRaises(coracle.InvalidArgument, cluster.request, b"a")
            cluster.send(b"b")
            echo = cluster.receive(30)
            assert isinstance(echo, coracle.Message)
            self.assertEqual(echo.payload, b"b")

    def test_a_query_is_answered_or_times_out(self) -> None:
        with coracle.connect(MEMBERS) as cluster:
            self.assertRaises(coracle.QueryTimeout, cluster.query, b"state", 0)
            self.assertEqual(cluster.query(b"state"), b"state")

    def test_invalid_arguments_are_named(self) -> None:
        # The value of an unknown option may be a secret.
        for name, value, shown in [("window", 0, "0"), ("timeout", -1, "-1"), ("a", "red", "...")]:
            with self.assertRaises(ValueError) as raised:
                coracle.connect(MEMBERS, **{name: value})  # type: ignore[arg-type]
            self.assertTrue(str(raised.exception).startswith(f"{name}={shown}: "))

    def test_a_process_that_ends_without_close_leaves_no_file(self) -> None:
        self.assertEqual(self.start_client("pass").wait(30), 0)
        self.assertEqual(os.listdir(self.directory), [])

    def test_the_next_client_removes_the_files_of_a_killed_one(self) -> None:
        client = self.start_client("cluster.receive()")
        client.kill()
        client.wait()
        self.assertEqual(len(os.listdir(self.directory)), 1)
        coracle.connect(MEMBERS, driver=self.driver).close()
        self.assertEqual(os.listdir(self.directory), [])

    def test_forked_processes_need_and_get_their_own_connections(self) -> None:
        fork = multiprocessing.get_context("fork")
        with coracle.connect(MEMBERS) as cluster, fork.Pool(2) as pool:
            self.assertEqual(pool.map(request_in_own_connection, [b"a", b"b"]), [b"a", b"b"])
            arguments = (coracle.Error, "after a fork", cluster.send, b"c")
            child = fork.Process(target=self.assertRaisesRegex, args=arguments)
            child.start()
            child.join(30)
            self.assertEqual((child.exitcode, cluster.request(b"d")), (0, b"d"))


if __name__ == "__main__":
    unittest.main()
