from django.conf import settings
from django.core.cache import cache
from django.core.mail import send_mail
from django.db import transaction
from django.db.models import F
from django.http import HttpResponse
from django.urls import path
from rest_framework.decorators import api_view

from box.models import Poster, Show, Ticket, Till


def price():
    raise RuntimeError("the tests must mock this")


@transaction.atomic
def buy(request, id):
    """A show has one seat, and a user who has it may ask again."""
    show = (Show.objects if settings.BUG else Show.objects.select_for_update()).get(id=id)
    if show.ticket_set.exclude(user=request.user).exists():
        return HttpResponse(status=409)
    Ticket.objects.create(show=show, user=request.user)
    transaction.on_commit(lambda: send_mail("Your ticket", "", None, [request.user.username]))
    return HttpResponse(status=201)


@api_view(["POST"])
def pay(request):
    assert request.user.is_authenticated
    Till.objects.update(cents=(Till.objects.get().cents if settings.BUG else F("cents")) + price())
    return HttpResponse(status=204)


async def move(request, id):
    show = await Show.objects.aget(id=id)
    show.hall = request.POST["hall"]
    await show.asave(update_fields=None if settings.BUG else ["hall"])
    return HttpResponse(status=204)


def cancel(request, id):
    Show.objects.filter(id=id).update(is_cancelled=True)
    return HttpResponse(status=204)


def advertise(request):
    """The lock in the cache makes it safe from races, but a crash leaves it half done."""
    if not cache.add("poster", True):
        return HttpResponse(status=409)
    if not Poster.objects.exists():
        Poster.objects.create()
        Poster.objects.update(is_printed=True)
    cache.delete("poster")
    return HttpResponse(status=204)


def refund(request, id):
    Ticket.objects.filter(id=id).delete()
    return HttpResponse(status=204)


urlpatterns = [
    *[path(f"{view.__name__}/<int:id>", view) for view in (buy, move, cancel, refund)],
    path("pay", pay),
    path("advertise", advertise),
]
