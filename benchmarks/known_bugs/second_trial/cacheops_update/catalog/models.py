from django.db import models


class Product(models.Model):
    name = models.CharField(max_length=50, unique=True)
    shelf = models.CharField(max_length=50)
    price = models.IntegerField()
