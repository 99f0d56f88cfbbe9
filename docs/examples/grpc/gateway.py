"""Keeps a current copy of the keys with a prefix. See docs/how-to/grpc.md."""

import itertools
import os
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import grpc
import regatta_pb2 as pb
from regatta_pb2_grpc import KVStub

LIST_TIMEOUT_SECONDS = 600
# The table no longer has the position: it was compacted, discarded, restored or deleted.
LIST_AGAIN = {code.value[0] for code in (grpc.StatusCode.OUT_OF_RANGE, grpc.StatusCode.FAILED_PRECONDITION, grpc.StatusCode.NOT_FOUND)}


def connect(site: str, addresses: str) -> KVStub:
    tls = grpc.ssl_channel_credentials(Path(os.environ["REGATTA_CACERT"]).read_bytes())
    options = {
        "grpc.default_authority": f"{site}.regatta.internal",
        "grpc.service_config": Path(__file__).with_name("service-config.json").read_text(),
        "grpc.keepalive_time_ms": 10_000,
        "grpc.http2.ping_timeout_ms": 10_000,
        "grpc.http2.max_pings_without_data": 0,
        "grpc.max_reconnect_backoff_ms": 2_000,
    }
    return KVStub(grpc.secure_channel(f"ipv4:{addresses}", tls, options.items()))


def credentials() -> list[tuple[str, str]]:
    """Reads the file each time, because tokens are rotated."""
    token = Path(os.environ["REGATTA_TOKEN_FILE"]).read_text().strip()
    return [("authorization", f"Bearer {token}")]


def prefix_end(prefix: bytes) -> bytes:
    """The first key after those with the prefix. UTF-8 has no byte 255, so the last byte can grow."""
    return prefix[:-1] + bytes([prefix[-1] + 1]) if prefix else b"\0"


class Gateway:
    def __init__(self, table: bytes, prefix: bytes) -> None:
        self.range = {"table": table, "key": prefix or b"\0", "range_end": prefix_end(prefix)}
        self.values: dict[bytes, bytes] = {}
        self.position = ""

    def run(self, sites: Sequence[tuple[str, KVStub]]) -> None:
        for name, kv in itertools.cycle(sites):
            while self.follow(name, kv):
                time.sleep(0.1)
            time.sleep(1)

    def follow(self, name: str, kv: KVStub) -> bool:
        """Returns whether to stay at this site. Its next call then goes to another node."""
        has_answered = False
        try:
            if not self.position:
                self.load(kv)
            request = pb.WatchRequest(create=pb.CreateWatch(watch_id=1, position=self.position, **self.range))
            events: list[pb.WatchEvent] = []
            for message in kv.Watch(iter([request]), metadata=credentials()):
                if message.HasField("end"):
                    print(f"{name}: {message.end.reason}", file=sys.stderr)
                    if message.end.code not in LIST_AGAIN:
                        break
                    self.position = ""
                    return True
                has_answered = True
                events += message.events
                if not message.more:
                    self.apply(events)
                    events, self.position = [], message.position
        except grpc.RpcError as error:
            print(f"{name}: {error.code().name}: {error.details()}", file=sys.stderr)
        return has_answered

    def load(self, kv: KVStub) -> None:
        values: dict[bytes, bytes] = {}
        for page in kv.IterateRange(pb.RangeRequest(**self.range), metadata=credentials(), timeout=LIST_TIMEOUT_SECONDS):
            values.update((pair.key, pair.value) for pair in page.kvs)
        self.values, self.position = values, page.position
        print(f"listed {len(values)} keys", flush=True)

    def apply(self, events: Sequence[pb.WatchEvent]) -> None:
        """Gets whole revisions only."""
        for event in events:
            is_put = event.type == pb.WatchEvent.PUT
            if is_put:
                self.values[event.kv.key] = event.kv.value
            else:
                del self.values[event.kv.key]
            print("put" if is_put else "delete", event.kv.key.decode(errors="replace"), flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit("usage: python3 gateway.py TABLE PREFIX SITE=IP:PORT[,IP:PORT...]...")
    targets = [argument.split("=") for argument in sys.argv[3:]]
    Gateway(sys.argv[1].encode(), sys.argv[2].encode()).run([(site, connect(site, addresses)) for site, addresses in targets])
