"""RQ and redis-py's lock against the node at REDIS_PORT."""

import os
import unittest
from concurrent.futures import ThreadPoolExecutor

import redis
import rq

client = redis.Redis(host="127.0.0.1", port=int(os.environ["REDIS_PORT"]))


class Libraries(unittest.TestCase):
    def test_a_lock_has_one_holder(self):
        def deposit(amount):
            with client.lock("account", timeout=300, sleep=0.01) as lock:
                balance = int(client.get("balance") or 0)
                lock.extend(1)
                client.set("balance", balance + amount)

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(deposit, range(20)))
        self.assertEqual(client.mget("balance", "account"), [b"190", None])

    def test_a_worker_stores_results_and_failures(self):
        queue = rq.Queue("roots", connection=client)
        first = queue.enqueue("math.sqrt", 49)
        second = queue.enqueue("math.sqrt", 64, depends_on=first)
        failing = queue.enqueue("math.sqrt", -1)
        worker = rq.SimpleWorker([queue], connection=client)
        worker.work(burst=True, logging_level="CRITICAL")
        self.assertEqual([first.return_value(), second.return_value()], [7, 8])
        self.assertEqual(queue.failed_job_registry.get_job_ids(), [failing.id])


if __name__ == "__main__":
    unittest.main()
