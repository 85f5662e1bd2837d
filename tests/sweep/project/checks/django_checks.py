import shop.django_app  # noqa: F401 - it configures Django
from django.db import connection
from django.test import TestCase


class ShopTests(TestCase):
    """`TestCase` wraps each test in a transaction, so the server sees no commit."""

    @classmethod
    def tearDownClass(cls):
        super().tearDownClass()
        connection.close()

    def test_buggy_order(self):
        assert self.client.post("/buggy/orders/ann").status_code == 201

    def test_correct_order(self):
        assert self.client.post("/correct/orders/ann").status_code == 201

    def test_buggy_login(self):
        assert self.client.post("/buggy/login/ann").status_code == 200

    def test_correct_login(self):
        assert self.client.post("/correct/login/ann").status_code == 200
