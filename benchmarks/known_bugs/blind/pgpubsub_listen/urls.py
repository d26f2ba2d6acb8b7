"""The blog's views."""

from blog.models import Author, Post
from django.http import HttpResponse, JsonResponse
from django.urls import path


def sign_up(request, name):
    _, is_new = Author.objects.get_or_create(name=name)
    return HttpResponse(status=201 if is_new else 409)


def posts(request):
    return JsonResponse({"authors": sorted(Post.objects.values_list("author", flat=True))})


urlpatterns = [path("authors/<name>", sign_up), path("posts", posts)]
