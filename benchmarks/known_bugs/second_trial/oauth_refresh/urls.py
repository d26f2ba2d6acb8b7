from django.http import JsonResponse
from django.urls import include, path
from oauth2_provider.decorators import protected_resource


@protected_resource()
def profile(request):
    return JsonResponse({"name": request.resource_owner.username})


urlpatterns = [path("o/", include("oauth2_provider.urls")), path("profile/", profile)]
