import os

from django.contrib.auth.decorators import login_required
from django.contrib.auth.views import LoginView
from django.db import transaction
from django.http import HttpResponse
from django.urls import path
from django.views.decorators.http import require_POST

from events.models import SignUp
from events.tasks import confirm


@require_POST
@login_required
@transaction.atomic
def sign_up(request, event):
    row = SignUp.objects.create(user=request.user, event=event)
    if os.environ.get("EVENTS_BUG") == "early":
        confirm.delay(row.pk)
    else:
        transaction.on_commit(lambda: confirm.delay(row.pk))
    return HttpResponse(status=201)


urlpatterns = [path("accounts/login/", LoginView.as_view()), path("events/<event>/", sign_up)]
