"""One test only changes the row of its own user, one sends a form unchanged, and one calls a helper."""

from django.contrib.auth.models import User
from django.test import TestCase
from songs.models import Singer, Song, Tally
from songs.views import transpose


class Singers(TestCase):
    @classmethod
    def setUpTestData(cls):
        cls.ann, bob = (User.objects.create(username=name) for name in ("ann", "bob"))
        Singer.objects.create(user=bob, is_conductor=True)
        Singer.objects.create(user=cls.ann)

    def setUp(self):
        self.client.force_login(self.ann)

    def test_remind(self):
        self.client.post("/remind")

    def test_lower(self):
        self.client.post("/lower")


class Songs(TestCase):
    def setUp(self):
        Tally.objects.create()
        self.song = Song.objects.create()

    def test_sing(self):
        self.client.post(f"/sing/{self.song.id}")

    def test_edit(self):
        self.client.post(f"/edit/{self.song.id}", {"title": self.song.title})

    def test_transpose(self):
        transpose(self.song.id)
