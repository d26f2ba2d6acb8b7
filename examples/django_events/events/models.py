from django.conf import settings
from django.db import models


class SignUp(models.Model):
    user = models.ForeignKey(settings.AUTH_USER_MODEL, models.CASCADE)
    event = models.TextField()
    confirmed = models.BooleanField(default=False)
