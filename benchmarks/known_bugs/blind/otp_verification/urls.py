from django.contrib.auth.views import LoginView, LogoutView
from django.http import JsonResponse
from django.urls import path
from django_otp.decorators import otp_required
from django_otp.forms import OTPAuthenticationForm


@otp_required
def profile(request):
    return JsonResponse({"name": request.user.username})


urlpatterns = [
    path("accounts/login/", LoginView.as_view(authentication_form=OTPAuthenticationForm)),
    path("accounts/logout/", LogoutView.as_view(next_page="/accounts/login/")),
    path("accounts/profile/", profile),
]
