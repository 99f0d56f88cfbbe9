"""Keeps an application's settings current. Replace parse and use with your own code. See docs/how-to/any-language.md.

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
import time
from http.client import HTTPException
from pathlib import Path
from urllib.error import HTTPError
from urllib.parse import quote, urlencode
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

TIMEOUT = float(os.getenv("MIRROR_TIMEOUT") or 30)  # Seconds that a node may be silent or stale.
FILE = Path(os.getenv("MIRROR_FILE") or "last-good.json").absolute()
APPLICATION = f"mirror@{socket.gethostname()}:{FILE}"
log = logging.getLogger(__name__)


def parse(values):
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


def use(settings):
    print(json.dumps(settings), flush=True)


class Mirror:
    def __init__(self, table, prefix):
        self.table, self.prefix = table, prefix
        self.good = {"source": f"{table}/{prefix}", "session": "", "revision": 0, "values": None}
        self.backoff = 1
        tls = ssl.create_default_context(cafile=os.getenv("REGATTA_CACERT"))
        self.http = build_opener(ProxyHandler({}), HTTPSHandler(context=tls))

    def run(self, nodes):
        self.load()
        for node in itertools.cycle(nodes):
            try:
                while True:
                    self.follow(node)
                    self.pause()
            except Exception as error:
                log.warning("leaving %s: %s", node, error)
            self.pause()

    def pause(self):
        time.sleep(random.uniform(0, self.backoff))
        self.backoff = min(2 * self.backoff, TIMEOUT)

    def follow(self, node):
        """Lists the keys, and watches them until the node fails. Returns if they must be listed again, as after a promotion."""
        values, page, session = self.list_keys(node)
        revision = None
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
                    if event.get("staleness_ms", float("inf")) > TIMEOUT * 1000:
                        raise ConnectionError("the node is stale")
                    self.backoff = 1
                if must_answer:
                    must_answer = self.answer(node, revision, rejection)
        raise ConnectionError("the watch has ended")

    def list_keys(self, node):
        """Returns the values, the last page and a session token. A node refuses if its data is older than the last good copy."""
        try:
            return self.read_pages(node, {"min_revision": self.good["revision"]}, self.good["session"])
        except HTTPError as error:
            if error.code not in (400, 409):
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
            settings = parse(copy["values"])
        except Exception as error:
            log.warning("rejected revision %d: %s", copy["revision"], error)
            return f"invalid settings: {error}"
        save(copy)
        if copy["values"] != self.good["values"]:
            use(settings)
        self.good = copy
        return None

    def answer(self, node, revision, rejection):
        """Accepts or rejects a staged release. Returns whether the answer must be repeated."""
        verdict = {"rejected": "true", "reason": rejection[:200]} if rejection else {}
        try:
            with self.call("PUT", node, "acknowledge", {"revision": revision, "application": APPLICATION, **verdict}) as response:
                return json.load(response)["release"] != 0
        except (OSError, HTTPException) as error:
            log.warning("cannot answer the release: %s", error)
            return True

    def load(self):
        try:
            copy = json.loads(FILE.read_bytes())
            if copy["source"] != self.good["source"]:
                raise ValueError("it is a copy of other keys")
            self.offer({**self.good, **copy})
        except FileNotFoundError:
            pass
        except (OSError, ValueError, LookupError, TypeError) as error:
            log.warning("ignoring %s: %s", FILE, error)

    def call(self, method, node, route, query, session=""):
        headers = {"regatta-application": quote(APPLICATION), "regatta-session": quote(str(session))}
        request = Request(f"{node}/v1/{route}/{self.table}?{urlencode(query)}", headers=headers, method=method)
        if token_file := os.getenv("REGATTA_TOKEN_FILE"):  # Read it each time, because tokens are rotated.
            request.add_unredirected_header("Authorization", f"Bearer {Path(token_file).read_text().strip()}")
        try:
            return self.http.open(request, timeout=TIMEOUT)
        except HTTPError as error:
            with error:
                error.msg = error.read().decode(errors="replace").strip()
            raise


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


def save(copy):
    """Replaces the file in one step, so that a crash leaves the old copy or the new one."""
    try:
        with open(f"{FILE}.new", "w", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
            json.dump(copy, file)
            file.flush()
            os.fsync(file.fileno())
        os.replace(file.name, FILE)
    except OSError as error:
        log.warning("cannot save the copy: %s", error)


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit("usage: python3 mirror.py URL[,URL...] TABLE PREFIX")
    Mirror(table=sys.argv[2], prefix=sys.argv[3]).run(sys.argv[1].split(","))
