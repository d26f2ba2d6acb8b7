from django.contrib.auth import authenticate, login
from django.http import HttpResponse
from django.urls import path


def log_in(request):
    user = authenticate(request, username=request.POST["username"], password=request.POST["password"])
    if user is None:
        return HttpResponse("Wrong name or password.", status=401)
    login(request, user)
    return HttpResponse("Welcome.")


urlpatterns = [path("login/", log_in)]
