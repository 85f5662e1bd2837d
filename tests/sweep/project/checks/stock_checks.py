from shop import stock
from shop.clients import store


def test_buggy_lock():
    assert stock.buggy_lock("sku")


def test_correct_lock():
    assert stock.correct_lock("sku")
    assert not stock.correct_lock("sku")


def test_buggy_count_view():
    stock.buggy_count_view("sku")
    assert store.exists("views:sku")


def test_buggy_count_view_again():
    stock.buggy_count_view("other")


def test_buggy_log_view():
    stock.buggy_log_view("sku")


def test_correct_count_view():
    stock.correct_count_view("sku")
    assert store.scard("viewers:sku") == 1


def test_correct_count_without_retry():
    stock.correct_count_without_retry("sku")
    assert store.get("views:sku") == b"3"


def test_buggy_restock():
    stock.buggy_restock("sku")


def test_correct_replace_cart():
    stock.correct_replace_cart("sku")


def test_buggy_take_ticket():
    assert stock.buggy_take_ticket()
