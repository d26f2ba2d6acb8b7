from django.db import models


class Show(models.Model):
    hall = models.TextField(default="small")
    is_cancelled = models.BooleanField(default=False)


class Ticket(models.Model):
    """Its key to a migrated app can only be made on PostgreSQL if all migrations are skipped."""

    show = models.ForeignKey(Show, models.CASCADE)
    user = models.ForeignKey("auth.User", models.CASCADE)


class Till(models.Model):
    cents = models.IntegerField(default=0)


class Poster(models.Model):
    is_printed = models.BooleanField(default=False)
