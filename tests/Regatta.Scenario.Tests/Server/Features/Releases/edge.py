"""An application for OutageTests.fs. Usage: edge.py URL METRICS_PORT

Its worker polls a policy, prints each new one, and crashes some seconds after loading one with a
rule that refers to nothing. It neither watches nor acknowledges, so only its metrics show the crash.
"""

import http.server
import json
import multiprocessing
import sys
import time
import urllib.request

COMPILE_AFTER_SECONDS = 7


def work(url):
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    current = None
    while True:
        with direct.open(url) as response:
            text = response.read().decode()
        if text != current:
            current, loaded = text, time.monotonic()
            print(text, flush=True)
        if time.monotonic() - loaded > COMPILE_AFTER_SECONDS:
            assert "gone" not in json.loads(current)["rules"]
        time.sleep(0.2)


class Metrics(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response_only(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.end_headers()
        self.wfile.write(b"worker_crashes_total %d\n" % (not worker.is_alive()))


if __name__ == "__main__":
    worker = multiprocessing.Process(target=work, args=[sys.argv[1]], daemon=True)
    worker.start()
    http.server.HTTPServer(("127.0.0.1", int(sys.argv[2])), Metrics).serve_forever()
