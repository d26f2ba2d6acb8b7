from django.contrib.auth.models import User
from django.core.mail import send_mail
from django.http import JsonResponse
from django.urls import path


def members(request):
    if request.method == "GET":
        return JsonResponse(sorted(User.objects.values_list("username", flat=True)), safe=False)
    user, is_new = User.objects.get_or_create(username=request.POST["name"])
    if not is_new:
        return JsonResponse({}, status=409)
    send_mail("Welcome", f"Hello, {user.username}", "club@example.com", [f"{user.username}@example.com"])
    return JsonResponse({}, status=201)


urlpatterns = [path("members", members)]
