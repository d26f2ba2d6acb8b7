from django.conf import settings
from django.db import models


class Singer(models.Model):
    user = models.OneToOneField(settings.AUTH_USER_MODEL, models.CASCADE)
    voice = models.TextField(default="alto")
    is_conductor = models.BooleanField(default=False)
    is_reminded = models.BooleanField(default=False)


class Song(models.Model):
    title = models.TextField(default="Amen")
    pitch = models.IntegerField(default=0)
    is_sung = models.BooleanField(default=False)


class Tally(models.Model):
    visits = models.IntegerField(default=0)
