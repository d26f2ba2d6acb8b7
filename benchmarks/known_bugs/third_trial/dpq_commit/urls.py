from django.http import JsonResponse
from django.urls import path
from shop.models import Order
from shop.queue import queue


def orders(request):
    if request.method == "GET":
        return JsonResponse(dict(Order.objects.order_by("number").values_list("number", "is_shipped")))
    order, is_new = Order.objects.get_or_create(number=int(request.POST["number"]))
    if not is_new:
        return JsonResponse({}, status=409)
    queue.enqueue("ship", {"number": order.number})
    return JsonResponse({}, status=201)


urlpatterns = [path("orders", orders)]
