from catalog.models import Product
from django.db.models import F
from django.http import JsonResponse
from django.urls import path


def shelf(request, shelf):
    if request.method == "POST":
        Product.objects.create(shelf=shelf, name=request.POST["name"], price=request.POST["price"])
        return JsonResponse({}, status=201)
    return JsonResponse({product.name: product.price for product in Product.objects.filter(shelf=shelf)})


def discount(request, shelf):
    count = Product.objects.filter(shelf=shelf, price__gt=5).invalidated_update(price=F("price") - 5)
    return JsonResponse({"count": count}, status=200 if count else 409)


def move(request, shelf):
    products = Product.objects.filter(name__in=request.POST.getlist("name"))
    return JsonResponse({"count": products.invalidated_update(shelf=shelf)})


urlpatterns = [
    path("shelves/<shelf>", shelf),
    path("shelves/<shelf>/discount", discount),
    path("shelves/<shelf>/move", move),
]
