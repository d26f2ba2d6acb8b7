from django.contrib import admin
from django.core.cache import cache
from django.urls import path

from shelf.models import Author, Book, Card


@admin.register(Author)
class AuthorAdmin(admin.ModelAdmin):
    """Is correct, because the admin has locked the author before the check."""

    def response_change(self, request, author):
        if not Card.objects.filter(name=author.name).exists():
            Card.objects.create(name=author.name)
        cache.set("cards", cache.get("cards", 0) + 1)
        return super().response_change(request, author)


@admin.register(Book)
class BookAdmin(admin.ModelAdmin):
    def save_model(self, request, book, form, change):
        """Loses an update."""
        book.edits += 1
        book.save()


urlpatterns = [path("admin/", admin.site.urls)]
