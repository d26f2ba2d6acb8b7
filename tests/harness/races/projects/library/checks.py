"""The project edits its rows in Django's admin, and keeps its cache in a table."""

from unittest import mock

from django.contrib import admin
from django.contrib.auth.models import User
from django.core.cache import cache
from django.test import RequestFactory, TestCase
from shelf.models import Author, Book
from shelf.urls import AuthorAdmin


class Library(TestCase):
    def setUp(self):
        assert cache.get("cards") is None
        self.user = User.objects.create(username="ann", is_staff=True, is_superuser=True)
        self.client.force_login(self.user)

    def test_author(self):
        author = Author.objects.create(name="Acton Bell")
        self.client.post(f"/admin/shelf/author/{author.pk}/change/", {"name": "Anne Bronte"})

    def test_book(self):
        book = Book.objects.create(title="Agnes")
        self.client.post(f"/admin/shelf/book/{book.pk}/change/", {"title": "Agnes Grey"})

    def test_hook(self):
        request = RequestFactory().post("/")
        request.user = self.user
        with mock.patch.object(AuthorAdmin, "message_user"):
            AuthorAdmin(Author, admin.site).response_change(request, Author.objects.create(name="Emily"))
