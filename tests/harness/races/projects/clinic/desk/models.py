from django.conf import settings
from django.db import models


class Drug(models.Model):
    doses = models.IntegerField(default=1)


class Budget(models.Model):
    cents = models.IntegerField(default=1)


class Voucher(models.Model):
    uses = models.IntegerField(default=1)


class Patient(models.Model):
    name = models.TextField(default="old")
    is_discharged = models.BooleanField(default=False)


class Login(models.Model):
    mail = models.TextField(unique=settings.REMEDIED)


class Label(models.Model):
    text = models.TextField(unique=True)


class Ward(models.Model):
    beds = models.IntegerField(default=1)


class Stay(models.Model):
    ward = models.ForeignKey(Ward, models.CASCADE)


class Theatre(models.Model):
    pass


class Surgery(models.Model):
    theatre = models.ForeignKey(Theatre, models.CASCADE)
    start = models.IntegerField()
    end = models.IntegerField()


class Shift(models.Model):
    pass


class Doctor(models.Model):
    shift = models.ForeignKey(Shift, models.CASCADE)
    is_on_call = models.BooleanField(default=True)


class Cupboard(models.Model):
    checks = models.IntegerField(default=0)


class Bill(models.Model):
    is_sent = models.BooleanField(default=False)
