"""The worker pool in two processes, for jobs that keep a processor busy."""

import multiprocessing
import signal

from worker_pool import declare, work

if __name__ == "__main__":
    declare()
    # Each connects by itself: a client does not survive a fork.
    workers = [multiprocessing.Process(target=work) for _ in range(2)]
    for worker in workers:
        worker.start()

    def stop(*_: object) -> None:
        """Pass SIGTERM on, so that each finishes its running jobs."""
        for worker in workers:
            worker.terminate()

    signal.signal(signal.SIGTERM, stop)
    for worker in workers:
        worker.join()
    raise SystemExit(any(worker.exitcode for worker in workers))
