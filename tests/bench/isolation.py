"""The body of tests/bench/isolation."""
import argparse
import contextlib
import http.client
import itertools
import json
import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

DISK_BYTES_PER_SECOND, WRITERS, VALUE_BYTES, BURST_BYTES = 10_000_000, 16, 500_000, 100_000_000
WARMUP_SECONDS, MEAN_PAUSE_SECONDS, TIMEOUT_SECONDS = 15, 0.2, 120
VALUE = random.Random(1).randbytes(VALUE_BYTES)
FLOODED_TABLES = {
    "table": ["flood"],
    "tables": [f"flood{number}" for number in range(WRITERS)],
    "client": ["tiny"],
}


class Client:
    """One HTTP connection to a node."""

    def __init__(self, node):
        self.connection = http.client.HTTPConnection("127.0.0.1", 8003 + 10 * node, timeout=TIMEOUT_SECONDS)

    def succeeds(self, method, path, body=None):
        try:
            self.connection.request(method, path, body)
            response = self.connection.getresponse()
            response.read()
            return response.status == 200
        except (OSError, http.client.HTTPException):
            self.connection.close()
            return False

    def repeat_until_success(self, method, path, body=None):
        end = time.monotonic() + TIMEOUT_SECONDS
        while not self.succeeds(method, path, body):
            if time.monotonic() > end:
                raise TimeoutError(f"{method} {path} has failed for {TIMEOUT_SECONDS} s")
            time.sleep(0.02)


class Run(contextlib.ExitStack):
    """The nodes of one measurement, and their disks."""

    def __init__(self, program):
        super().__init__()
        self.program = program
        self.work = Path(self.enter_context(tempfile.TemporaryDirectory()))

    def mount_slow_disk(self, directory):
        """Returns the file with which a process joins the cgroup that limits the disk."""
        image = directory.with_suffix(".img")
        subprocess.run(["mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", "-N", "8192", image, "8G"],
                       check=True, stdout=subprocess.DEVNULL)
        subprocess.run(["mount", "-o", "loop", image, directory], check=True)
        self.callback(subprocess.run, ["umount", directory])
        device = f"{os.major(directory.stat().st_dev)}:{os.minor(directory.stat().st_dev)}"
        if Path("/sys/fs/cgroup/blkio").is_dir():
            root, setting, limit = "/sys/fs/cgroup/blkio", "blkio.throttle.write_bps_device", f"{device} {DISK_BYTES_PER_SECOND}"
        else:
            root, setting, limit = "/sys/fs/cgroup", "io.max", f"{device} wbps={DISK_BYTES_PER_SECOND}"
        group = Path(root, f"regatta-{self.work.name}-{directory.name}")
        group.mkdir()
        self.callback(group.rmdir)
        (group / setting).write_text(limit)
        return group / "cgroup.procs"

    def start(self, node, role, members, is_slow, *options):
        directory = self.work / f"node{node}"
        directory.mkdir()
        command = [self.program, role, "--data-dir", directory / "data", "--raft.node-id", str(node), *options,
                   "--raft.initial-members", ",".join(f"{member}=127.0.0.1:{8002 + 10 * member}" for member in members),
                   "--raft.address", f"127.0.0.1:{8002 + 10 * node}", "--api.address", f"http://127.0.0.1:{8000 + 10 * node}",
                   "--replication.address", f"http://127.0.0.1:{8001 + 10 * node}",
                   "--rest.address", f"http://127.0.0.1:{8003 + 10 * node}"]
        if is_slow:
            command = ["sh", "-c", 'echo $$ >"$0" && exec "$@"', self.mount_slow_disk(directory), *command]
        if role == "leader" and node == members[0]:
            subprocess.run([self.program, "site", "init", "--data-dir", directory / "data"], check=True, capture_output=True)
        process = subprocess.Popen(command, stdout=self.enter_context(open(f"{directory}.log", "w")), stderr=subprocess.STDOUT)
        self.callback(process.wait)
        self.callback(process.kill)

    def count_leader_changes(self):
        return sum(log.read_text().count("leads in term") for log in self.work.glob("*.log"))


def flood(writer, table, is_over):
    """Returns the times at which its puts succeeded, and the number of failed puts."""
    client, successes, failures = Client(1), [], 0
    for number in itertools.count():
        if is_over(number):
            return successes, failures
        if client.succeeds("PUT", f"/v1/kv/{table}/{writer}-{number}", VALUE):
            successes.append(time.monotonic())
        else:
            failures += 1
            time.sleep(0.1)


def sample(action, is_over):
    """Times the action after random pauses, so that it does not fall into step with the flood."""
    seconds = []
    while not is_over():
        time.sleep(random.uniform(0, 2 * MEAN_PAUSE_SECONDS))
        began = time.monotonic()
        action()
        seconds.append(time.monotonic() - began)
    return dict(median_ms=round(1000 * statistics.median(seconds)), max_ms=round(1000 * max(seconds)), samples=len(seconds))


def measure_puts(run, tables, options):
    members = range(1, options.nodes + 1)
    for node in members:
        run.start(node, "leader", members, True, "--tables.names", ",".join(sorted({"tiny", *tables})))
    client = Client(1)
    for table in ["tiny", *tables]:
        client.repeat_until_success("PUT", f"/v1/kv/{table}/first", b"v")
    changes = run.count_leader_changes()
    began = time.monotonic() + WARMUP_SECONDS
    end = began + options.seconds
    with ThreadPoolExecutor(WRITERS) as pool:
        writers = [pool.submit(flood, writer, tables[writer % len(tables)], lambda _: time.monotonic() > end) for writer in range(WRITERS)]
        time.sleep(WARMUP_SECONDS)
        result = sample(lambda: client.repeat_until_success("PUT", "/v1/kv/tiny/key", b"v"), lambda: time.monotonic() > end)
    puts = sum(began <= at <= end for writer in writers for at in writer.result()[0])
    return dict(result, flood_mb_per_second=round(puts * VALUE_BYTES / options.seconds / 1e6, 2),
                flood_failures=sum(writer.result()[1] for writer in writers), leader_changes=run.count_leader_changes() - changes)


def measure_replication(run):
    run.start(1, "leader", [1], False, "--tables.names", "tiny,flood")
    run.start(2, "follower", [2], True, "--replication.leader-address", "http://127.0.0.1:8011")
    leader, follower, numbers = Client(1), Client(2), itertools.count()

    def replicate(table="tiny"):
        path = f"/v1/kv/{table}/key{next(numbers)}"
        leader.repeat_until_success("PUT", path, b"v")
        follower.repeat_until_success("GET", path)

    def burst():
        with ThreadPoolExecutor(WRITERS) as writers:
            for writer in range(WRITERS):
                writers.submit(flood, writer, "flood", lambda number: number * WRITERS * VALUE_BYTES >= BURST_BYTES)
        Client(1).repeat_until_success("PUT", "/v1/kv/flood/last", b"v")
        Client(2).repeat_until_success("GET", "/v1/kv/flood/last")

    replicate("tiny")
    replicate("flood")
    began = time.monotonic()
    with ThreadPoolExecutor(1) as pool:
        arrival = pool.submit(burst)
        result = sample(replicate, arrival.done)
        arrival.result()
    return dict(result, flood_mb_per_second=round(BURST_BYTES / (time.monotonic() - began) / 1e6, 2))


def measure(program, case, options):
    with Run(program) as run:
        result = measure_replication(run) if case == "replication" else measure_puts(run, FLOODED_TABLES[case], options)
    print(json.dumps(dict(case=case, program=program, **result)), flush=True)
    return result


def compare(case, options):
    """Returns whether the gate holds."""
    pairs = []
    for number in range(options.pairs):
        order = [options.before, options.program] if number % 2 == 0 else [options.program, options.before]
        results = {program: measure(program, case, options) for program in order}
        pairs.append((results[options.before], results[options.program]))
    latency = statistics.median(after["median_ms"] / before["median_ms"] for before, after in pairs)
    rate = statistics.median(after["flood_mb_per_second"] / before["flood_mb_per_second"] for before, after in pairs)
    print(f"{case}: {latency:.2f} times the median latency, {rate:.2f} times the flood's rate", flush=True)
    return case != "table" or (latency <= 0.2 and rate >= 0.7)


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("program")
    parser.add_argument("--before")
    parser.add_argument("--pairs", type=int, default=3)
    parser.add_argument("--cases", default="table,tables,client,replication")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=40)
    options = parser.parse_args()
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    cases = options.cases.split(",")
    if options.before:
        return 0 if all([compare(case, options) for case in cases]) else 1
    for case in cases:
        measure(options.program, case, options)
    return 0


sys.exit(main())
