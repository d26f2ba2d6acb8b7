from django.http import HttpResponse
from django.shortcuts import get_object_or_404
from django.urls import path

from desk.models import Ticket


def assign(request, id):
    ticket = get_object_or_404(Ticket, id=id)
    ticket.owner = request.POST["owner"]
    ticket.save()
    return HttpResponse(status=204)


def close(request, id):
    Ticket.objects.filter(id=id).update(status="closed")
    return HttpResponse(status=204)


urlpatterns = [path("tickets/<int:id>/assign", assign), path("tickets/<int:id>/close", close)]
