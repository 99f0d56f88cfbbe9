"""Keeps an application's settings current. Import Mirror, or run this file. See docs/how-to/any-language.md.

Usage: python3 mirror.py URL[,URL...] TABLE PREFIX
"""
import itertools
import json
import logging
import os
import random
import socket
import ssl
import sys
import threading
import time
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from urllib.parse import quote, urlencode, urlsplit

MAX_RETRIES = 3


def parse_json(values):
    """Turns the values into settings. An exception rejects them."""
    if not values:
        raise ValueError("there are no keys")
    settings = {}
    for key, value in values.items():
        try:
            settings[key] = json.loads(value, parse_constant=int)  # int refuses NaN and Infinity.
        except ValueError:
            raise ValueError(f"{key} is not JSON") from None
    return settings


class StatusError(HTTPException):
    def __init__(self, status, body):
        super().__init__(f"HTTP {status}: {body}")
        self.status = status


class Mirror:
    """Calls use(parse(values)) on its own thread whenever the keys with the prefix change.

    file is the last good copy; each mirror needs its own. timeout is how many seconds a node may be silent or stale.
    """

    def __init__(self, nodes, table, prefix, *, file, use, parse=parse_json, timeout=30, cacert=None, token_file=None):
        self.nodes, self.table, self.prefix = nodes, table, prefix
        self.file = Path(file).absolute()
        self.use, self.parse = use, parse
        self.timeout = timeout
        self.tls = ssl.create_default_context(cafile=cacert)
        self.token_file = token_file
        self.application = f"mirror@{socket.gethostname()}:{self.file}"
        self.good = {"source": f"{table}/{prefix}", "session": "", "revision": 0, "values": None}
        self.backoff = 1
        self.sockets = set()
        self.stopped = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)

    def start(self):
        self.thread.start()

    def stop(self):
        """Ends the watch, and waits for the thread. An attempt to connect delays this by up to the timeout."""
        self.stopped.set()
        for sock in self.sockets.copy():
            with suppress(OSError):  # Its request has just ended.
                sock.shutdown(socket.SHUT_RDWR)
        self.thread.join()

    def run(self):
        self.load()
        nodes = itertools.cycle(self.nodes)
        node, retries = next(nodes), 0
        while not self.stopped.is_set():
            try:
                self.follow(node)
                retries = 0
            except Exception as error:
                # Status 410 is no fault of the node, unless it persists: its history has changed since the listing began.
                if isinstance(error, StatusError) and error.status == 410 and retries < MAX_RETRIES:
                    retries += 1
                else:
                    self.warn(f"leaving {node}: {error}")
                    node, retries = next(nodes), 0
            self.stopped.wait(random.uniform(0, self.backoff))
            self.backoff = min(2 * self.backoff, self.timeout)

    def follow(self, node):
        """Lists the keys, and watches them until the node fails. Returns if they must be listed again, as after a promotion."""
        values, page, session = self.list_keys(node)
        revision = None
        fresh_at = time.monotonic()
        with self.call("GET", node, "watch", {"prefix": self.prefix, "after": page["event_id"]}) as stream:
            for kind, event in read_events(stream):
                if kind == "error" and event["code"] == "history_gone":
                    return
                if kind == "error":
                    raise ConnectionError(event["detail"])
                if kind == "put":
                    put(values, event["item"])
                if kind == "delete":
                    values.pop(event["item"].get("key"), None)
                # The values are a mix of revisions within a transaction, and until the watch has caught up with the last page.
                if event["more"] or event["revision"] < page["revision"]:
                    continue
                if event["revision"] != revision:
                    revision = event["revision"]
                    rejection = self.offer({**self.good, "session": session, "revision": revision, "values": dict(values)})
                    must_answer = revision > 0
                if kind == "progress":
                    if "staleness_ms" in event:  # It is unknown for a moment after a start, and during a promotion.
                        fresh_at = time.monotonic() - event["staleness_ms"] / 1000
                    if time.monotonic() - fresh_at > self.timeout:
                        raise ConnectionError("the node is stale")
                    self.backoff = 1
                if must_answer:
                    must_answer = self.answer(node, revision, rejection)
        raise ConnectionError("the watch has ended")

    def list_keys(self, node):
        """Returns the values, the last page and a session token. A node refuses if its data is older than the last good copy."""
        try:
            return self.read_pages(node, {"min_revision": self.good["revision"]}, self.good["session"])
        except StatusError as error:
            if '"OTHER_DEPLOYMENT"' in str(error):
                raise ValueError(f"it belongs to another deployment; to use its data, stop, delete {self.file}, and start again") from None
            if error.status not in (400, 409):
                raise
        # The copy is damaged, or from another history, as after a restore. Only a node that is up to date may replace it.
        return self.read_pages(node, {"max_staleness": "1ms"}, "")

    def read_pages(self, node, query, session):
        values = {}
        while True:
            with self.call("GET", node, "kv", {"prefix": self.prefix, **query}, session) as response:
                page, session = json.load(response), response.headers["regatta-session"]
            for item in page["items"]:
                put(values, item)
            if "next_cursor" not in page:
                return values, page, session
            query = {"cursor": page["next_cursor"]}

    def offer(self, copy):
        """Saves and uses a copy, or returns the reason for rejecting it."""
        try:
            settings = self.parse(copy["values"])
        except Exception as error:
            self.warn(f"rejected revision {copy['revision']}: {error}")
            return f"invalid settings: {error}"
        self.save(copy)
        if copy["values"] != self.good["values"]:
            self.use(settings)
        self.good = copy
        return None

    def answer(self, node, revision, rejection):
        """Accepts or rejects a staged release. Returns whether the answer must be repeated."""
        verdict = {"rejected": "true", "reason": rejection[:200]} if rejection else {}
        try:
            with self.call("PUT", node, "acknowledge", {"revision": revision, "application": self.application, **verdict}) as response:
                return json.load(response)["release"] != 0
        except (OSError, HTTPException) as error:
            self.warn(f"cannot answer the release: {error}")
            return True

    def load(self):
        try:
            copy = json.loads(self.file.read_bytes())
            if copy["source"] != self.good["source"]:
                raise ValueError("it is a copy of other keys")
            self.offer({**self.good, **copy})
        except FileNotFoundError:
            pass
        except (OSError, ValueError, LookupError, TypeError) as error:
            self.warn(f"ignoring {self.file}: {error}")

    def save(self, copy):
        """Replaces the file in one step, so that a crash leaves the old copy or the new one."""
        try:
            with open(f"{self.file}.new", "w", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
                json.dump(copy, file)
                file.flush()
                os.fsync(file.fileno())
            os.replace(file.name, self.file)
        except OSError as error:
            self.warn(f"cannot save the copy: {error}")

    @contextmanager
    def call(self, method, node, route, query, session=""):
        url = urlsplit(node)
        headers = {"regatta-application": quote(self.application), "regatta-session": quote(str(session))}
        if self.token_file:  # Read it each time, because tokens are rotated.
            headers["Authorization"] = f"Bearer {Path(self.token_file).read_text().strip()}"
        with self.connect(url) as connection:
            connection.request(method, f"{url.path}/v1/{route}/{self.table}?{urlencode(query)}", headers=headers)
            with connection.getresponse() as response:
                if response.status != 200:
                    raise StatusError(response.status, response.read().decode(errors="replace").strip())
                yield response

    @contextmanager
    def connect(self, url):
        """Opens a connection that stop can interrupt. urlopen would hide the socket."""
        if url.scheme == "https":
            connection = HTTPSConnection(url.netloc, timeout=self.timeout, context=self.tls)
        elif url.scheme == "http":
            connection = HTTPConnection(url.netloc, timeout=self.timeout)
        else:
            raise ValueError("the address must start with http:// or https://")
        with closing(connection):
            connection.connect()
            sock = connection.sock
            self.sockets.add(sock)
            try:
                if self.stopped.is_set():  # stop may have missed this socket.
                    raise ConnectionError("the mirror has stopped")
                yield connection
            finally:
                self.sockets.remove(sock)

    def warn(self, message):
        if not self.stopped.is_set():  # Stopping makes requests fail.
            logging.getLogger(__name__).warning("%s: %s", self.good["source"], message)


def put(values, item):
    if "key" in item:  # Binary keys are left out, and binary values are empty.
        values[item["key"]] = item.get("value", "")


def read_events(stream):
    for line in stream:
        field, _, text = line.decode().rstrip().partition(": ")
        if field == "event":
            kind = text
        elif field == "data":
            yield kind, json.loads(text)


def main():
    if len(sys.argv) != 4:
        sys.exit("usage: python3 mirror.py URL[,URL...] TABLE PREFIX")
    _, urls, table, prefix = sys.argv
    Mirror(
        urls.split(","), table, prefix,
        file=os.getenv("MIRROR_FILE") or "last-good.json",
        use=lambda settings: print(json.dumps(settings), flush=True),
        timeout=float(os.getenv("MIRROR_TIMEOUT") or 30),
        cacert=os.getenv("REGATTA_CACERT"),
        token_file=os.getenv("REGATTA_TOKEN_FILE"),
    ).run()


if __name__ == "__main__":
    main()
