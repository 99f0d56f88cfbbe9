"""Runs `regatta dev` for tests. See docs/how-to/testing.md."""
import json
import subprocess
import tempfile
import threading
from contextlib import contextmanager


class Dev:
    def __init__(self, directory, nodes):
        self.directory = directory
        self.sites = {node["site"]: node for node in nodes}

    def set(self, site, state):
        """Makes a site "down", "cut" or "up", or delays it, as with "150ms"."""
        command = ["regatta", "dev", "set", site, state, "--data-dir", self.directory]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, timeout=120)


@contextmanager
def regatta_dev(*sites):
    """Runs one node for each site. The first is the leader site."""
    with tempfile.TemporaryDirectory(prefix="regatta-") as directory:
        options = ["--sites", ",".join(sites), "--nodes", "1", "--base-port", "0", "--data-dir", directory, "-o", "json"]
        with subprocess.Popen(["regatta", "dev", *options], stdout=subprocess.PIPE) as process:
            try:
                yield Dev(directory, read_nodes(process))
            finally:
                process.kill()


def read_nodes(process):
    deadline = threading.Timer(120, process.kill)
    deadline.daemon = True
    deadline.start()
    line = process.stdout.readline()
    deadline.cancel()
    if not line:
        raise RuntimeError("`regatta dev` did not get ready; see its messages above")
    return json.loads(line)
