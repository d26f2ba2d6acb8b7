from django.http import JsonResponse
from django.urls import include, path
from django.views import View
from django.views.decorators.csrf import csrf_exempt
from notes.models import Note


class Notes(View):
    def get(self, request):
        return JsonResponse(dict(Note.objects.values_list("id", "text")))

    def post(self, request):
        return JsonResponse({"id": Note.objects.create(text=request.body.decode()).id}, status=201)


class OneNote(View):
    def put(self, request, id):
        found = Note.objects.filter(id=id).update(text=request.body.decode())
        return JsonResponse({}, status=200 if found else 404)

    def delete(self, request, id):
        found, _ = Note.objects.filter(id=id).delete()
        return JsonResponse({}, status=200 if found else 404)


urlpatterns = [
    path("notes/", csrf_exempt(Notes.as_view())),
    path("notes/<int:id>/", csrf_exempt(OneNote.as_view())),
    path("silk/", include("silk.urls", namespace="silk")),
]
