"""Django views that tests reach in several ways, and a middleware that writes next to them."""

import json
from contextlib import suppress

from django.db import DatabaseError
from django.http import Http404, HttpResponse
from django.urls import path
from django.utils import timezone
from django.utils.deprecation import MiddlewareMixin
from django.views.decorators.http import require_POST
from django.views.generic import CreateView, DetailView
from garden.models import Ban, Pot, Seed


class RecordVisits(MiddlewareMixin):
    def process_view(self, _request, _view, _args, _kwargs):
        Pot.objects.create()

    def process_exception(self, _request, _error):
        Ban.objects.create()


class CallViews(MiddlewareMixin):
    def process_view(self, request, view, args, kwargs):
        return view(request, *args, **kwargs)


class FindsSeed:
    def get_object(self):
        try:
            return Seed.objects.get()
        except DatabaseError:
            raise Http404 from None


class SeedPage(FindsSeed, DetailView):
    pass


class NewPot(CreateView):
    model, fields, success_url = Pot, ("seeds",), "/"


class NewTray(NewPot):
    pass


def logged(view):
    def wrapper(request):
        return view(request)

    return wrapper


@logged
def enter(request):
    with suppress(DatabaseError):
        if Seed.objects.filter(id=request.GET["id"]).exists():
            return HttpResponse(status=403)
    return HttpResponse()


@require_POST
def replant(request):
    Seed.objects.filter(id=json.load(request)["id"]).delete()
    Pot.objects.create()
    return HttpResponse()


def visited(request):
    Pot.objects.create()
    return HttpResponse()


def touch(request):
    with suppress(DatabaseError):
        Seed.objects.update(sown_at=timezone.now())
    return HttpResponse()


def found():
    Pot.objects.create(id=1)
    Seed.objects.create()
    Ban.objects.create()


urlpatterns = [path("visited", visited), path("touch", touch)]
