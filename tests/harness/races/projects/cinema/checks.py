from unittest import mock

from box.models import Show, Till
from django.contrib.auth.models import User
from django.test import TestCase
from rest_framework.test import APIClient


class Cinema(TestCase):
    def setUp(self):
        Show.objects.create()

    def test_last_seat(self):
        for name, status in (("first", 201), ("second", 409)):
            self.client.force_login(User.objects.create_user(name))
            assert self.client.post("/buy/1").status_code == status

    def test_pay(self):
        Till.objects.create()
        client = APIClient()
        client.force_authenticate(User.objects.create_user("first"))
        with mock.patch("box.views.price", side_effect=[900, 900, 900]):
            assert client.post("/pay").status_code == 204

    async def test_move(self):
        assert (await self.async_client.post("/move/1", {"hall": "large"})).status_code == 204

    def test_cancel(self):
        with self.assertNumQueries(1):
            self.client.get("/cancel/1")

    def test_advertise(self):
        assert self.client.post("/advertise").status_code == 204
