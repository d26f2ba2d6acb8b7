"""The blog's tables, and the channel and listener that write an author's first post."""

from dataclasses import dataclass

import pgpubsub
from django.db import models
from pgpubsub.channel import TriggerChannel


class Author(models.Model):
    name = models.TextField(unique=True)


class Post(models.Model):
    author = models.TextField()


@dataclass
class NewAuthors(TriggerChannel):
    model = Author
    lock_notifications = True  # stores each notification, so that it is processed exactly once


@pgpubsub.post_insert_listener(NewAuthors)
def welcome(old, new):
    Post.objects.create(author=new.name)
