from django.db import models


class Drawer(models.Model):
    name = models.CharField(max_length=20)
    cents = models.IntegerField(default=0)
    tips = models.IntegerField(default=0)


class Clerk(models.Model):
    name = models.CharField(max_length=20, unique=True)


class Receipt(models.Model):
    drawer = models.ForeignKey(Drawer, models.CASCADE)
    notes = models.JSONField(default=list)


class Tray(models.Model):
    drawer = models.ForeignKey(Drawer, models.CASCADE)
    is_on_top = models.BooleanField(default=False)


class Label(models.Model):
    drawer = models.ForeignKey(Drawer, models.SET_NULL, null=True)
    text = models.CharField(max_length=20)
    spares = models.PositiveIntegerField(default=1)

    class Meta:
        constraints = (models.UniqueConstraint(fields=["drawer", "text"], name="labelled_once"),)
