from django.contrib.auth.views import LoginView
from django.http import JsonResponse
from django.shortcuts import get_object_or_404
from django.urls import include, path
from django.views.decorators.csrf import csrf_exempt
from plans.models import Order
from plans.taxation import TaxationPolicy


class NoTax(TaxationPolicy):
    def get_tax_rate(self, tax_id, country_code, request=None):
        return None, True


@csrf_exempt
def paid(request, id):
    """The payment provider reports a payment."""
    return JsonResponse({"completed": get_object_or_404(Order, id=id).complete_order()})


@csrf_exempt
def refunded(request, id):
    """The payment provider reports a refund."""
    get_object_or_404(Order, id=id).return_order()
    return JsonResponse({})


urlpatterns = [
    path("accounts/login/", LoginView.as_view()),
    path("plan/", include("plans.urls")),
    path("provider/<int:id>/paid/", paid),
    path("provider/<int:id>/refunded/", refunded),
]
