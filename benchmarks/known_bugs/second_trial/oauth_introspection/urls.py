from django.http import JsonResponse
from django.urls import path
from oauth2_provider.decorators import protected_resource


@protected_resource(scopes=["read"])
def profile(request):
    return JsonResponse({"name": request.resource_owner.username})


urlpatterns = [path("profile/", profile)]
