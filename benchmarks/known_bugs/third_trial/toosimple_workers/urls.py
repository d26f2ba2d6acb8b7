from club.models import Member
from club.tasks import welcome
from django.http import JsonResponse
from django.urls import path


def members(request):
    if request.method == "GET":
        return JsonResponse(sorted(Member.objects.values_list("name", flat=True)), safe=False)
    member, is_new = Member.objects.get_or_create(name=request.POST["name"])
    if not is_new:
        return JsonResponse({}, status=409)
    welcome.queue(member.name)
    return JsonResponse({}, status=201)


urlpatterns = [path("members", members)]
