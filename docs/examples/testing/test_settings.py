import queue
import tempfile
import unittest
from urllib.request import ProxyHandler, Request, build_opener

from mirror import Mirror
from regatta_dev import regatta_dev


class SettingsTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.dev = cls.enterClassContext(regatta_dev("eu", "us"))

    def test_two_mirrors_get_their_own_keys(self):
        self.put("shop/tea", "3")
        self.put("mail/retries", "5")
        shop = self.start_mirror(["eu"], "shop/")
        mail = self.start_mirror(["us"], "mail/")
        self.assertEqual(shop.get(timeout=60), {"shop/tea": 3})
        self.assertEqual(mail.get(timeout=60), {"mail/retries": 5})

    def test_settings_stay_current_while_a_site_is_down(self):
        self.put("app/limit", "1")
        settings = self.start_mirror(["us", "eu"], "app/")
        self.assertEqual(settings.get(timeout=60), {"app/limit": 1})

        self.dev.set("us", "down")
        self.addCleanup(self.dev.set, "us", "up")
        self.put("app/limit", "2")
        self.assertEqual(settings.get(timeout=60), {"app/limit": 2})

    def start_mirror(self, sites, prefix):
        """Returns a queue of the settings that the mirror uses."""
        nodes = [self.dev.sites[site]["http"] for site in sites]
        directory = self.enterContext(tempfile.TemporaryDirectory())
        settings = queue.Queue()
        mirror = Mirror(nodes, "default", prefix, file=f"{directory}/last-good.json", use=settings.put)
        mirror.start()
        self.addCleanup(mirror.stop)
        return settings

    def put(self, key, value):
        request = Request(f"{self.dev.sites['eu']['http']}/v1/kv/default/{key}", value.encode(), method="PUT")
        build_opener(ProxyHandler({})).open(request, timeout=60).close()  # A proxy cannot reach 127.0.0.1.
