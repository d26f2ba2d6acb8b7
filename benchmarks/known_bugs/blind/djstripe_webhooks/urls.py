from django.http import JsonResponse
from django.urls import include, path
from djstripe.models import Product


def products(request):
    return JsonResponse(dict(Product.objects.values_list("id", "name")))


urlpatterns = [path("stripe/", include("djstripe.urls", namespace="djstripe")), path("products/", products)]
