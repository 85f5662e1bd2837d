from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Route

from shop.orders import ENDPOINTS, browse


def _route(path, work, method):
    def respond(request):
        return Response(status_code=work())

    return Route(path, respond, methods=[method])


routes = [_route(path + "/{user}", work, "POST") for path, work in ENDPOINTS.items()]
app = Starlette(routes=[_route("/", browse, "GET"), *routes])
