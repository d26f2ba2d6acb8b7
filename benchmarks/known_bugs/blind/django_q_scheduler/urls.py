"""A view that schedules a reminder."""

from django.http import HttpResponse
from django.urls import path
from django_q.tasks import schedule


def remind(request, name):
    schedule("math.sqrt", 4, name=name)  # runs once, as soon as possible
    return HttpResponse(status=201)


urlpatterns = [path("reminders/<name>", remind)]
