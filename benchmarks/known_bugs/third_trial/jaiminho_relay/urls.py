from django.http import JsonResponse
from django.urls import path
from shop.events import announce
from shop.models import Order


def orders(request):
    if request.method == "GET":
        return JsonResponse(sorted(Order.objects.values_list("number", flat=True)), safe=False)
    order, is_new = Order.objects.get_or_create(number=int(request.POST["number"]))
    if not is_new:
        return JsonResponse({}, status=409)
    announce(number=order.number)
    return JsonResponse({}, status=201)


urlpatterns = [path("orders", orders)]
