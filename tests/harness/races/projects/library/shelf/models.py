from django.db import models


class Author(models.Model):
    name = models.TextField()


class Book(models.Model):
    title = models.TextField()
    edits = models.IntegerField(default=0, editable=False)


class Card(models.Model):
    name = models.TextField()
