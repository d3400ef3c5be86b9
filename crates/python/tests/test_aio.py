"""Tests of `coracle.aio` with a cluster whose service is `echo`: see `test_connection.py`."""

import asyncio
import os
import socket
import tempfile
import threading
import unittest

import coracle
import coracle.aio

MEMBERS = os.environ["MEMBERS"]


class ConnectionTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        self.cluster = await coracle.aio.connect(MEMBERS, window=8)
        self.addCleanup(self.cluster.abort)

    async def test_many_tasks_get_their_own_answers_without_threads(self) -> None:
        messages = [b"%d" % number for number in range(1000)]
        threads = threading.active_count()
        self.assertEqual(await asyncio.gather(*map(self.cluster.request, messages)), messages)
        self.assertEqual(threading.active_count(), threads)

    async def test_cancelled_requests_free_their_places_in_the_window(self) -> None:
        for pause in range(20):
            tasks = [asyncio.create_task(self.cluster.request(b"gone")) for _ in range(50)]
            await asyncio.sleep(pause / 10_000)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
        self.assertEqual(await self.cluster.request(b"last", timeout=10), b"last")

    async def test_cancelled_receives_lose_nothing(self) -> None:
        for attempt in range(200):
            receiving = asyncio.create_task(self.cluster.receive())
            number = await self.cluster.send(b"a")
            await asyncio.sleep(attempt % 20 / 5_000)
            receiving.cancel()
            await asyncio.wait([receiving])
            received = (
                await self.cluster.receive(10) if receiving.cancelled() else receiving.result()
            )
            self.assertEqual(received, coracle.Answer(number, b"a"))

    async def test_each_call_has_its_own_timeout(self) -> None:
        patient = asyncio.create_task(self.cluster.receive(30))
        await asyncio.sleep(0)
        self.assertIsNone(await asyncio.wait_for(self.cluster.receive(0.05), 10))
        with self.assertRaises(coracle.AnswerTimeout):
            # On a busy machine, an answer may be there before the call first looks for it.
            for _ in range(100):
                await self.cluster.request(b"a", timeout=0)
        await self.cluster.close()
        with self.assertRaises(coracle.Closed):
            await asyncio.wait_for(patient, 10)

    async def test_a_request_that_has_timed_out_can_be_waited_for(self) -> None:
        with self.assertRaises(coracle.AnswerTimeout) as timeout:
            for _ in range(100):
                await self.cluster.request(b"late", timeout=0)
        self.assertEqual(await self.cluster.wait(timeout.exception.pending), b"late")
        self.assertEqual(self.cluster.report_cursor, "0")

    async def test_errors_are_those_of_the_blocking_calls(self) -> None:
        with self.assertRaises(coracle.MessageTooLong):
            await self.cluster.request(bytes(self.cluster.longest_message + 1))
        with self.assertRaises(coracle.InvalidArgument):
            await self.cluster.query(b"a", timeout=-1)
        self.assertRaises(coracle.InvalidArgument, self.cluster.acknowledge, 1)

    async def test_a_cancelled_connect_leaves_no_file(self) -> None:
        with (
            tempfile.TemporaryDirectory() as directory,
            socket.socket(type=socket.SOCK_DGRAM) as it,
        ):
            it.bind(("127.0.0.1", 0))
            member = f"127.0.0.1:{it.getsockname()[1]}"
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(
                    coracle.aio.connect(member, driver=f"embedded:{directory}"), 0.2
                )
            self.assertEqual(os.listdir(directory), [])

    async def test_a_forked_child_is_refused_and_harms_no_call_of_its_parent(self) -> None:
        receiving = asyncio.create_task(self.cluster.receive(30))
        await asyncio.sleep(0)
        child = os.fork()
        if child == 0:
            try:
                self.cluster.request(b"a").send(None)
            except coracle.Error as error:
                self.cluster.abort()
                os._exit(0 if "fork" in str(error) else 1)
            finally:
                os._exit(2)
        self.assertEqual(os.waitpid(child, 0)[1], 0)
        number = await self.cluster.send(b"b")
        self.assertEqual(await asyncio.wait_for(receiving, 10), coracle.Answer(number, b"b"))


class LoopTest(unittest.TestCase):
    def test_a_connection_serves_one_loop_after_another(self) -> None:
        cluster = asyncio.run(coracle.aio.connect(MEMBERS))
        self.assertEqual(asyncio.run(cluster.request(b"a")), b"a")
        asyncio.run(cluster.close())


if __name__ == "__main__":
    unittest.main()
