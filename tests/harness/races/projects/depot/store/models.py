from django.db import models


class Bin(models.Model):
    parts = models.IntegerField()

    def take(self, parts):
        """Relies on the lock of `pick`."""
        self.parts -= parts
        self.save(update_fields=["parts"])


class Parcel(models.Model):
    state = models.TextField(default="new")
    is_announced = models.BooleanField(default=False)


class Door(models.Model):
    visits = models.IntegerField(default=0)
