from contextlib import suppress

from django.core.cache import cache
from django.db import DatabaseError, transaction
from django.http import Http404, HttpResponse
from django.urls import path
from django.utils import timezone
from django.views.generic import CreateView

from garden.models import Ban, Pot, Seed


async def enter(request):
    await Seed.objects.acount()
    with suppress(DatabaseError):
        if await Ban.objects.aexists():
            return HttpResponse(status=403)
    return HttpResponse()


def sow(request):
    Pot.objects.create()
    with suppress(DatabaseError):
        Seed.objects.filter(id=1).update(sown_at=timezone.now())
    return HttpResponse()


@transaction.atomic
def count_in_transaction(request):
    Pot.objects.create()
    with suppress(DatabaseError), transaction.atomic():
        Seed.objects.count()
    return HttpResponse()


def cached(request):
    Pot.objects.create()
    cache.set("pots", 1)
    return HttpResponse()


def visit(request):
    request.session["visits"] = request.session.get("visits", 0) + 1
    return HttpResponse()


@transaction.atomic
def repot(request):
    for _seed in Seed.objects.iterator(chunk_size=1):
        Pot.objects.create()
    return HttpResponse()


def show(request):
    try:
        Seed.objects.count()
    except DatabaseError:
        raise Http404 from None
    return HttpResponse()


def members_only(request):
    with suppress(DatabaseError):
        if not Pot.objects.exists():
            return HttpResponse(status=302, headers={"Location": "/anmelden"})
    return HttpResponse()


def vote(request):
    with suppress(DatabaseError):
        if Ban.objects.exists():
            return HttpResponse(status=403)
    Pot.objects.create()
    return HttpResponse()


plant = CreateView.as_view(model=Pot, fields=["seeds"], success_url="/done")

urlpatterns = [
    path("plant", plant),
    *(path(view.__name__, view) for view in (enter, sow, count_in_transaction, cached, visit, repot)),
]
