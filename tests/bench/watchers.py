"""Opens watchers with a connection each at one node, and measures how many it holds and what they cost. Needs Linux.

The node gets the heap limit of a container and 20,000 open files, but runs in no container. The exit code is 0 only if no watcher was cut,
each got a change, and the node still answered a probe and `regatta status`.
"""
import argparse, asyncio, json, os, re, resource, socket, ssl, struct, subprocess, sys, tempfile, time, urllib.request

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--regatta", default=os.environ.get("REGATTA_TEST_COMMAND", "src/Regatta.Cli/bin/Release/net11.0/regatta"))
parser.add_argument("--container", type=int, default=1024, help="MiB")
parser.add_argument("--protocol", choices=["grpc", "http"], default="grpc", help="etcd's API, or server-sent events")
parser.add_argument("--tls", action="store_true")
parser.add_argument("--connections", type=int, default=10_000)
parser.add_argument("--watches", type=int, default=1, help="on each gRPC connection")
parser.add_argument("--leases", type=int, default=0, help="granted first; each gRPC connection then renews one on a second stream")
parser.add_argument("options", nargs="*", help="for the node, after --")
args = parser.parse_args()
CHANGED = b"changed-value"


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def frame(kind, flags, stream, body=b""):
    return struct.pack(">I", len(body))[1:] + struct.pack(">BBI", kind, flags, stream) + body


def open_call(stream, path):
    fields = {":method": "POST", ":scheme": scheme, ":authority": "localhost", ":path": path, "content-type": "application/grpc"}
    return frame(1, 4, stream, b"".join(b"\0%c%s%c%s" % (len(name), name.encode(), len(text), text.encode()) for name, text in fields.items()))


def message(stream, body, flags=0):
    return frame(0, flags, stream, struct.pack(">BI", 0, len(body)) + body)


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


class Client(asyncio.Protocol):
    """Counts the replies of one connection. A call that ends is a refusal, because no call of a watcher ends by itself."""

    def __init__(self):
        self.buffer, self.replies, self.ended, self.is_closed, self.is_changed = b"", 0, 0, False, False
        self.progress = asyncio.Event()

    def connection_made(self, transport):
        self.transport = transport

    def connection_lost(self, _):
        self.is_closed = True
        self.progress.set()

    def data_received(self, data):
        self.is_changed |= CHANGED in data
        self.buffer += data
        self.parse()
        self.progress.set()

    def parse(self):
        while len(self.buffer) >= 9 and len(self.buffer) >= (end := 9 + int.from_bytes(self.buffer[:3], "big")):
            kind, flags, body = self.buffer[3], self.buffer[4], self.buffer[9:end]
            self.buffer = self.buffer[end:]
            self.replies += kind == 0
            self.ended += kind == 1 and flags & 1
            if kind in (4, 6) and not flags & 1:
                self.transport.write(frame(kind, 1, 0, body if kind == 6 else b""))

    async def until(self, condition):
        while not (condition() or self.is_closed):
            self.progress.clear()
            await self.progress.wait()


class HttpClient(Client):
    def parse(self):
        self.replies += self.buffer.startswith(b"HTTP/1.1 200")
        self.ended += self.buffer.startswith(b"HTTP/1.1 5")
        self.buffer = b""


async def connect(kind, port):
    _, client = await asyncio.get_running_loop().create_connection(kind, "127.0.0.1", port, ssl=tls[kind])
    if kind is Client:
        client.transport.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, struct.pack(">HI", 4, 1 << 30)))
        client.transport.write(frame(8, 0, 0, struct.pack(">I", 1 << 30)))
    return client


async def grant_leases():
    client = await connect(Client, etcd)
    for lease in range(1, args.leases + 1):
        grant = b"\x08" + varint(3600) + b"\x10" + varint(lease)
        client.transport.write(open_call(2 * lease - 1, "/etcdserverpb.Lease/LeaseGrant") + message(2 * lease - 1, grant, flags=1))
        await client.until(lambda: lease - client.ended < 64)
    await client.until(lambda: client.ended == args.leases)
    client.transport.close()
    return client.replies


async def watch(number, turns):
    async with turns:
        if args.protocol == "http":
            client = await connect(HttpClient, rest)
            client.transport.write(b"GET /v1/watch/default?key=config HTTP/1.1\r\nHost: localhost\r\n\r\n")
        else:
            client = await connect(Client, etcd)
            client.transport.write(open_call(1, "/etcdserverpb.Watch/Watch") + message(1, b"\x0a\x08\x0a\x06config") * args.watches)
            if args.leases:
                client.transport.write(open_call(3, "/etcdserverpb.Lease/LeaseKeepAlive") + message(3, b"\x08" + varint(number + 1)))
        await client.until(lambda: client.replies or client.ended)
        if client.ended:
            client.transport.close()
        return client


def get(path):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls[HttpClient]))
    return opener.open(f"{scheme}://127.0.0.1:{rest}{path}", timeout=30).read().decode()


def usage():
    status = open(f"/proc/{node.pid}/status").read()
    mebibytes = {name: int(re.search(name + r":\s+(\d+)", status)[1]) >> 10 for name in ("VmRSS", "VmHWM", "RssAnon")}
    mebibytes["heap"] = int(re.search(r"^regatta_heap_bytes\S* (\d+)", get("/metrics"), re.M)[1]) >> 20
    return mebibytes | {"files": len(os.listdir(f"/proc/{node.pid}/fd"))}


def set_file_limit():
    resource.setrlimit(resource.RLIMIT_NOFILE, (20_000, 20_000))


async def measure():
    result = {"idle": usage(), "leases": await grant_leases()}
    result["with_leases"] = usage()
    turns = asyncio.Semaphore(32)
    clients = await asyncio.gather(*(watch(number, turns) for number in range(args.connections)))
    watchers = [client for client in clients if client.replies]
    result |= {"watchers": len(watchers), "refused": sum(not client.replies and client.ended > 0 for client in clients)}
    started = time.monotonic()
    result["ready"] = get("/readyz").startswith("ready")
    result["probe_ms"] = round(1000 * (time.monotonic() - started))
    status = subprocess.run([args.regatta, "status", "--endpoints", f"{scheme}://127.0.0.1:{api}", *trust], capture_output=True, text=True)
    result["status"] = status.stdout.split("\n")[0]
    # The writer needs a connection, too.
    watchers.pop().transport.close()
    await asyncio.sleep(0.1)
    subprocess.run([args.regatta, "kv", "put", "config", CHANGED, "--endpoints", f"{scheme}://127.0.0.1:{api}", *trust], stdout=subprocess.DEVNULL)
    await asyncio.wait([asyncio.create_task(client.until(lambda client=client: client.is_changed)) for client in watchers], timeout=30)
    result |= {"cut": sum(client.is_closed for client in watchers), "missed": sum(not client.is_changed for client in watchers)}
    result["full"] = usage()
    result["private_kib_per_watcher"] = ((result["full"]["RssAnon"] - result["with_leases"]["RssAnon"]) << 10) // len(watchers)
    print(json.dumps(result))
    for client in watchers:
        client.transport.abort()
    return result["ready"] and result["status"] and not result["cut"] and not result["missed"]


set_file_limit()
api, etcd, rest = free_port(), free_port(), free_port()
scheme, tls, trust = "https" if args.tls else "http", {Client: None, HttpClient: None}, []
with tempfile.TemporaryDirectory() as work:
    if args.tls:
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=node",
                        "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "extendedKeyUsage=serverAuth,clientAuth",
                        "-keyout", f"{work}/key", "-out", f"{work}/cert"], check=True, capture_output=True)
        args.options += ["--tls.cert", f"{work}/cert", "--tls.key", f"{work}/key", "--tls.ca", f"{work}/cert", "--api.client-cert-auth=false"]
        trust = ["--cacert", f"{work}/cert"]
        for kind, protocol in (Client, "h2"), (HttpClient, "http/1.1"):
            tls[kind] = ssl.create_default_context(cafile=f"{work}/cert")
            tls[kind].set_alpn_protocols([protocol])
    init = [args.regatta, "site", "init", "--data-dir", f"{work}/data", *(["--admin", "root", "--with-token"] if args.tls else [])]
    token = subprocess.run(init, check=True, capture_output=True, text=True).stdout.strip()
    node = subprocess.Popen(
        [args.regatta, "leader", "--data-dir", f"{work}/data", "--tables.names", "default", "--api.address", f"{scheme}://127.0.0.1:{api}",
         "--etcd.listen", f"{etcd}=default", "--rest.address", f"{scheme}://127.0.0.1:{rest}", "--replication.enabled=false",
         "--log-level", "warn", *args.options],
        env=os.environ | {"DOTNET_GCHeapHardLimit": f"{args.container * 3 << 18:x}"}, stdout=sys.stderr)
    try:
        while node.poll() is None:
            try:
                get("/readyz")
                if args.tls:
                    subprocess.run([args.regatta, "access", "grant", "*", "*", "admin", "--token", token, "--endpoints", f"127.0.0.1:{api}", *trust],
                                   check=True, capture_output=True)
                sys.exit(0 if asyncio.run(measure()) else 1)
            except urllib.error.URLError:
                time.sleep(0.2)
        sys.exit("the node has ended")
    finally:
        node.kill()
        node.wait()
