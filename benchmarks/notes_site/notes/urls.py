from django.contrib import admin
from django.contrib.auth.models import Group
from django.http import JsonResponse
from django.urls import path


def groups(request, name):
    if request.method == "POST":
        Group.objects.get_or_create(name=name)
    return JsonResponse({"count": Group.objects.filter(name=name).count()})


urlpatterns = [path("admin/", admin.site.urls), path("groups/<name>", groups)]
