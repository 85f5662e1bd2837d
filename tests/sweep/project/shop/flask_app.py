from flask import Flask

from shop.orders import ENDPOINTS, browse

app = Flask(__name__)
app.add_url_rule("/", "browse", lambda: ("", browse()))
for path, work in ENDPOINTS.items():
    app.add_url_rule(f"{path}/<user>", path, lambda user, work=work: ("", work()), methods=["POST"])  # noqa: ARG005
