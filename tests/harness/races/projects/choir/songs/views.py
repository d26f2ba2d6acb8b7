from django.conf import settings
from django.db import transaction
from django.db.models import F
from django.http import HttpResponse
from django.urls import path

from songs.models import Singer, Song, Tally


def only(column):
    return [column] if settings.GUARDED else None


def remind(request):
    singer = Singer.objects.get(is_conductor=True)
    singer.is_reminded = True
    singer.save(update_fields=only("is_reminded"))
    return HttpResponse()


def lower(request):
    Singer.objects.filter(user=request.user).update(voice="bass")
    return HttpResponse()


def count():
    Tally.objects.update(visits=(F("visits") if settings.GUARDED else Tally.objects.get().visits) + 1)


def sing(request, id):
    song = Song.objects.get(id=id)
    count()
    song.is_sung = True
    song.save(update_fields=only("is_sung"))
    return HttpResponse()


def edit(request, id):
    count()
    Song.objects.filter(id=id).update(title=request.POST["title"])
    return HttpResponse()


def transpose(id):
    Song.objects.filter(id=id).update(pitch=2)


@transaction.atomic
def rehearse(request, id):
    transpose(Song.objects.select_for_update().get(id=id).id)
    return HttpResponse()


urlpatterns = [
    *(path(view.__name__, view) for view in (remind, lower)),
    *(path(f"{view.__name__}/<int:id>", view) for view in (sing, edit, rehearse)),
]
