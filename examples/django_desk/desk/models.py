from django.db import models


class Ticket(models.Model):
    owner = models.TextField(default="nobody")
    status = models.TextField(default="open")
