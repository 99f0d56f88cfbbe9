"""The measurements of tests/bench/etcd-timing, through the JSON gateway. Each yields seconds; its docstring is its row's title."""
import contextlib
import http.client
import json
import os
import signal
import sys
from time import monotonic as now, sleep

KEY = "YQ=="


def send(port, path, headers=None, **request):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    connection.request("POST", "/v3/" + path, json.dumps(request), headers or {})
    return connection.getresponse()


def call(port, path, **request):
    with send(port, path, **request) as response:
        reply = json.loads(response.readline())
    return reply.get("result", reply)


def watch(port, headers=None):
    response = send(port, "watch", headers, create_request={"key": KEY})
    response.readline()
    return response


class Cluster:
    """The members that hold the leases, as PORT:PID,... Clients use the port `entry`, or else a member."""

    def __init__(self, members, entry=None):
        self.pids = dict(map(int, member.split(":")) for member in members.split(","))
        self.entry = entry

    def port(self, *avoided):
        return self.entry or next(port for port in self.pids if port not in avoided)

    def leader(self):
        while True:
            for port in self.pids:
                status = call(port, "maintenance/status")
                if status.get("leader") == status["header"]["member_id"]:
                    return port
            sleep(0.1)

    @contextlib.contextmanager
    def paused(self, *ports):
        for port in ports:
            os.kill(self.pids[port], signal.SIGSTOP)
        try:
            yield now()
        finally:
            for port in ports:
                os.kill(self.pids[port], signal.SIGCONT)
        for port in self.pids:
            while "header" not in call(port, "kv/put", key="Yg=="):
                sleep(0.1)


def lifetime(cluster, *paused):
    port = cluster.port(*paused)
    lease = call(port, "lease/grant", TTL=5)["ID"]
    granted = now()
    call(port, "kv/put", key=KEY, lease=lease)
    with watch(port) as events, cluster.paused(*paused):
        assert b"DELETE" in events.readline()
        return now() - granted


def shortest_ttl(cluster):
    """TTL granted for a request of 1 s"""
    yield int(call(cluster.port(), "lease/grant", TTL=1)["TTL"])


def expiry(cluster):
    """A watch sees a 5 s lease expire"""
    return (lifetime(cluster) for _ in range(3))


def expiry_after_election(cluster):
    """A watch sees a 5 s lease expire if the leader freezes after the grant"""
    return (lifetime(cluster, cluster.leader()) for _ in range(3))


def renewal(cluster):
    """A renewal succeeds after another node freezes, each in turn"""
    lease = call(cluster.port(), "lease/grant", TTL=600)["ID"]
    for frozen in cluster.pids:
        with cluster.paused(frozen) as began:
            while "TTL" not in call(cluster.port(frozen), "lease/keepalive", ID=lease):
                sleep(0.1)
            yield now() - began


def created(cluster):
    """The response headers and `created` of a watch arrive"""
    for _ in range(3):
        began = now()
        with watch(cluster.port()):
            yield now() - began


def write_without_majority(cluster):
    """A write without a deadline fails after the majority freezes"""
    others = list(cluster.pids)[1:]
    with cluster.paused(*others) as began:
        assert "header" not in call(cluster.port(*others), "kv/put", key="Yg==")
        yield now() - began


def watch_without_majority(cluster):
    """A watch with `hasleader` ends after the majority freezes"""
    # At a follower site it stays open.
    for port in [] if cluster.entry else cluster.pids:
        with watch(port, {"Grpc-Metadata-hasleader": "true"}) as events, cluster.paused(*cluster.pids.keys() - {port}) as began:
            assert b"no leader" in events.readline()
            yield now() - began


def span(seconds):
    return " to ".join(dict.fromkeys(f"{end(seconds):.1f}" for end in (min, max))) if seconds else "-"


clusters = [Cluster(sys.argv[1]), Cluster(sys.argv[2]), Cluster(sys.argv[2], int(sys.argv[3]))]
print("| Seconds | etcd | Leader site | Follower site |\n|---|---|---|---|")
for measure in shortest_ttl, expiry, renewal, expiry_after_election, created, write_without_majority, watch_without_majority:
    print("|", " | ".join([measure.__doc__, *(span(list(measure(cluster))) for cluster in clusters)]), "|")
