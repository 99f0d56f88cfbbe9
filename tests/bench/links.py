"""The body of tests/bench/links."""
import argparse
import contextlib
import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bad_link import SERVER, BadLink

LINKS = {
    "thin": dict(kbit=256, round_trip=0.04),
    "lossy": dict(kbit=10_000, round_trip=0.2, loss=0.02),
    "resets": dict(kbit=256, round_trip=0.04, reset_seconds=20),
}
GATE, TIMEOUT_SECONDS, VALUE_BYTES = 1.5, 420, 2_000_000
CURL = ["curl", "--silent", "--fail", "--noproxy", "*"]
TABLES = "http://127.0.0.1:8013/v1/kv"
RANGE_SERVER = """
import http.server, socketserver, sys
size = int(sys.argv[1])
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        first = int(self.headers.get("Range", "bytes=0-")[6:-1])
        self.send_response(206)
        self.send_header("Content-Range", f"bytes {first}-{size - 1}/{size}")
        self.send_header("Content-Length", size - first)
        self.end_headers()
        self.wfile.write(bytes(size - first))
socketserver.ThreadingTCPServer(("", 80), Handler).serve_forever()
"""


def until(condition, interval=0.1):
    """Returns the condition's first true result."""
    end = time.monotonic() + TIMEOUT_SECONDS
    while not (result := condition()):
        if time.monotonic() > end:
            raise TimeoutError(f"no result after {TIMEOUT_SECONDS} s")
        time.sleep(interval)
    return result


def seconds_until(condition, interval=0.1):
    began = time.monotonic()
    until(condition, interval)
    return round(time.monotonic() - began, 1)


def curl(host, *arguments, body=None):
    return subprocess.run(host + CURL + list(arguments), input=body, stdout=subprocess.DEVNULL).returncode == 0


class Run(contextlib.ExitStack):
    """One transfer, and curl on a second link of the same kind at the same time."""

    def __init__(self, name):
        super().__init__()
        self.name, self.is_over = name, False
        self.link, self.curl_link = (BadLink(options.congestion, **LINKS[name]) for _ in range(2))
        self.work = Path(self.enter_context(tempfile.TemporaryDirectory()))

    def start(self, name, command):
        process = subprocess.Popen(command, stdout=self.enter_context(open(self.work / f"{name}.log", "w")), stderr=subprocess.STDOUT)
        self.callback(self.enter_context(process).kill)

    def start_site(self, command, role, size, more):
        members = ",".join(f"{node}=127.0.0.1:80{node}2" for node in range(1, size + 1))
        if role == "leader":
            subprocess.run(command + ["site", "init", "--data-dir", f"{self.work}/{role}1"], capture_output=True)
        for node in range(1, size + 1):
            self.start(f"{role}{node}", command + f"""{role} --insecure --site-name {role} --data-dir {self.work}/{role}{node}
                --raft.node-id {node} --raft.initial-members {members} --raft.address 127.0.0.1:80{node}2
                --api.address http://127.0.0.1:80{node}0 --rest.address http://127.0.0.1:80{node}3 {more.format(node=node)}""".split())

    def put(self, key, value=b"small"):
        until(lambda: curl(self.link.server, "-X", "PUT", "--data-binary", "@-", f"{TABLES}/{key}", body=value), 0.5)

    def has(self, key):
        return curl(self.link.client, f"{TABLES}/{key}")

    def logged(self, pattern):
        return re.search(pattern, (self.work / "follower1.log").read_text())

    def is_compacted(self, node):
        watch = f"timeout 40 {options.leader} kv watch none --from-revision 1 --endpoints 127.0.0.1:80{node}0"
        return b"compacted" in subprocess.run(self.link.server + watch.split(), capture_output=True).stderr

    def time_curl(self, size):
        self.start("server", self.curl_link.server + [sys.executable, "-c", RANGE_SERVER, str(size)])
        until(lambda: curl(self.curl_link.server, SERVER))
        return seconds_until(lambda: curl(self.curl_link.client, "--continue-at", "-", "-o", self.work / "download", SERVER), 0)

    def time_small_writes(self):
        times = []
        while not self.is_over:
            self.put(key := f"other/{len(times)}")
            times.append(seconds_until(lambda: self.is_over or self.has(key)))
            time.sleep(3)
        return times

    def measure(self, kind):
        # After a reset, a follower site moves to the next node of the leader site.
        nodes = [1, 2, 3] if self.link.reset_seconds else [1]
        self.start_site(self.link.server + [options.leader], "leader", len(nodes),
                        f"--tables.names default,other --changelog.max-count 20 --replication.address http://{SERVER}:80{{node}}1")
        if kind == "snapshot":
            for number in range(40):
                self.put(f"default/{number}", os.urandom(500_000 if number < 8 else 1))
            until(lambda: all(map(self.is_compacted, nodes)))
        self.put("default/first")
        self.start_site(self.link.client + [options.command], "follower", 1,
                        "--replication.leader-address " + ",".join(f"http://{SERVER}:80{node}1" for node in nodes))
        if kind == "snapshot":
            until(lambda: self.logged(r"table default .* \(Snapshot\)"))
        else:
            until(lambda: self.has("default/first"), 0.5)
            self.put("default/large", os.urandom(VALUE_BYTES))
            self.put("default/last")
        with ThreadPoolExecutor() as pool:
            try:
                ours = pool.submit(seconds_until, lambda: self.has("default/last") if kind == "value" else self.logged("default .* was replaced"))
                size = VALUE_BYTES if kind == "value" else int(until(lambda: self.logged(r"files, (\d{7,}) bytes"))[1])
                theirs, small = pool.submit(self.time_curl, size), pool.submit(self.time_small_writes)
                seconds = float("inf") if isinstance(ours.exception(), TimeoutError) else ours.result()
            finally:
                self.is_over = True
        return dict(kind=kind, link=self.name, bytes=size, seconds=seconds, curl_seconds=theirs.result(),
                    small_write_p50=statistics.median_high(small.result()), small_write_max=max(small.result()))


def measure_link(name):
    """Returns the worst ratio to curl."""
    ratios = []
    for kind in options.kinds.split(","):
        results = []
        for _ in range(options.runs):
            with Run(name) as run:
                results.append(run.measure(kind))
            print(json.dumps(results[-1]), flush=True)
        ours, theirs = (statistics.median(result[key] for result in results) for key in ("seconds", "curl_seconds"))
        ratios.append(ours / theirs)
        print(f"{kind}, {name}: {ours} s, curl {theirs} s, ratio {ratios[-1]:.2f}", flush=True)
    return max(ratios)


parser = argparse.ArgumentParser()
parser.add_argument("command")
for option, default in dict(links=",".join(LINKS), kinds="snapshot,value", runs=3, congestion="cubic", leader=sys.argv[1]).items():
    parser.add_argument(f"--{option}", default=default, type=type(default))
options = parser.parse_args()
subprocess.run("mount -t tmpfs none /run".split(), check=True)
with ThreadPoolExecutor() as links:
    sys.exit(max(links.map(measure_link, options.links.split(","))) > GATE)
