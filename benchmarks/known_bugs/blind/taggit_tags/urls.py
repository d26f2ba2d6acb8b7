import json

from blog.models import Post
from django.http import JsonResponse
from django.shortcuts import get_object_or_404
from django.urls import path
from django.views import View


class Posts(View):
    def get(self, request):
        return JsonResponse({post.title: sorted(post.tags.names()) for post in Post.objects.all()})

    def post(self, request):
        return JsonResponse({"id": Post.objects.create(title=request.POST["title"]).id}, status=201)


class Tags(View):
    def post(self, request, id):
        get_object_or_404(Post, id=id).tags.add(*json.loads(request.body))
        return JsonResponse({})

    def put(self, request, id):
        get_object_or_404(Post, id=id).tags.set(*json.loads(request.body))
        return JsonResponse({})

    def delete(self, request, id):
        get_object_or_404(Post, id=id).tags.remove(request.GET["name"])
        return JsonResponse({})


urlpatterns = [path("posts/", Posts.as_view()), path("posts/<int:id>/tags/", Tags.as_view())]
