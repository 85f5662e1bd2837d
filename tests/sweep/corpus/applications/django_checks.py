import pytest
from django.db import connection
from django.test import TestCase, TransactionTestCase
from django_app import MODELS, Ban, Member
from environment import ROLLS_BACK


@pytest.fixture(scope="module", autouse=True)
def tables():
    existing = connection.introspection.table_names()
    with connection.schema_editor() as editor:
        for model in MODELS:
            if model._meta.db_table not in existing:
                editor.create_model(model)


class Tests(TestCase if ROLLS_BACK else TransactionTestCase):
    def setUp(self):
        for model in MODELS:
            model.objects.all().delete()
        Member.objects.create(name="ann")
        Ban.objects.create(name="mallory")

    def tearDown(self):
        if not ROLLS_BACK:
            connection.close()

    def test_buggy_note(self):
        assert self.client.post("/buggy/note").status_code == 201

    def test_correct_note(self):
        assert self.client.post("/correct/note").status_code == 201

    def test_buggy_pay(self):
        assert self.client.post("/buggy/pay").status_code == 201

    def test_correct_pay(self):
        assert self.client.post("/correct/pay").status_code == 201

    def test_buggy_enter(self):
        assert self.client.post("/buggy/enter").status_code == 403

    def test_correct_enter(self):
        assert self.client.post("/correct/enter").status_code == 403

    def test_buggy_order(self):
        assert self.client.post("/buggy/order").status_code == 201

    def test_correct_order(self):
        assert self.client.post("/correct/order").status_code == 201

    def test_buggy_login(self):
        assert self.client.post("/buggy/login").status_code == 200

    def test_correct_login(self):
        assert self.client.post("/correct/login").status_code == 200
