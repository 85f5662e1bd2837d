from shop import stock


def test_buggy_pay():
    stock.buggy_pay()


def test_correct_pay():
    stock.correct_pay()
