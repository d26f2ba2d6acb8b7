import worker  # noqa: F401  It configures Celery.
from django.core.exceptions import ValidationError
from django.http import JsonResponse
from django.urls import path
from django.views import View
from post_office import mail
from post_office.models import Email


class Mails(View):
    def get(self, request):
        return JsonResponse({email.subject: email.get_status_display() for email in Email.objects.all()})

    def post(self, request):
        try:
            email = mail.send(
                request.POST["to"], "shop@example.com", subject=request.POST["subject"], message="Hello"
            )
        except ValidationError:
            return JsonResponse({}, status=400)
        return JsonResponse({"id": email.id}, status=202)


urlpatterns = [path("mails/", Mails.as_view())]
