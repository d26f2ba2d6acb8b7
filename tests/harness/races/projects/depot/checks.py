"""No test sends a request."""

from unittest import mock

from django.test import TestCase
from store.models import Bin, Door, Parcel

from store import services


class Depot(TestCase):
    def setUp(self):
        self.enterContext(mock.patch.object(services, "courier"))
        self.enterContext(mock.patch.object(services, "clock"))

    def test_take(self):
        Bin.objects.create(parts=9).take(2)

    def test_ship(self):
        parcel = Parcel.objects.create(pk=5)
        services.ship(parcel)
        self.assertRaises(ValueError, services.ship, parcel)  # noqa: PT027

    def test_cancel(self):
        services.cancel(Parcel.objects.create(pk=8).pk)

    def test_announce(self):
        services.announce(Parcel.objects.create())

    async def test_visit(self):
        await services.visit(await Door.objects.acreate())

    async def test_leave(self):
        door = await Door.objects.acreate()
        await services.leave(door.pk)
