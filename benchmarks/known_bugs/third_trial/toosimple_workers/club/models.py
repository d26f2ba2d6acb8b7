from django.db import models


class Member(models.Model):
    name = models.TextField(unique=True)
