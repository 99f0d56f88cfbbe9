"""Adds 1 to a counter with compare-and-swap, so that concurrent updates are not lost.

Usage: python3 counter.py http://127.0.0.1:8446/v1/kv/default/visits
"""
import sys
from urllib.error import HTTPError
from urllib.request import Request, urlopen


def read(url):
    """Returns the count, and the header that makes a write fail if the count has changed."""
    try:
        with urlopen(url, timeout=30) as response:
            return int(response.read()), {"If-Match": response.headers["ETag"]}
    except HTTPError as error:
        if error.code != 404:
            raise
        return 0, {"If-None-Match": "*"}


def increment(url):
    while True:
        count, condition = read(url)
        try:
            with urlopen(Request(url, str(count + 1).encode(), condition, method="PUT"), timeout=30):
                return count + 1
        except HTTPError as error:
            if error.code != 412:  # 412: another writer was faster, so read again.
                raise


if __name__ == "__main__":
    print(increment(sys.argv[1]))
