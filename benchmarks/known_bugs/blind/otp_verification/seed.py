from django.contrib.auth.models import User
from django_otp.plugins.otp_static.models import StaticDevice

ann = User.objects.create_user("ann", password="secret")
device = StaticDevice.objects.create(user=ann, name="backup codes")
for code in ["apple123", "berry456", "cherry78"]:
    device.token_set.create(token=code)
