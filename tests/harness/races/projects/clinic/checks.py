"""Each test begins one step before its limit, and reaches it."""

from desk import models
from django.test import TestCase


class Clinic(TestCase):
    def send(self, view, status=204, **form):
        assert self.client.post(f"/{view}/1", form).status_code == status

    def use_up(self, view, model):
        model.objects.create(id=1)
        self.send(view)
        self.send(view, 409)

    def test_dispense(self):
        self.use_up("dispense", models.Drug)

    def test_spend(self):
        self.use_up("spend", models.Budget)

    def test_redeem(self):
        self.use_up("redeem", models.Voucher)

    def test_admit(self):
        self.use_up("admit", models.Ward)

    def test_rename(self):
        models.Patient.objects.create(id=1)
        self.send("rename")
        self.send("discharge")

    def test_register(self):
        self.send("register")

    def test_label(self):
        self.send("label")

    def test_schedule(self):
        models.Theatre.objects.create(id=1)
        self.send("schedule", start=0)
        self.send("schedule", 409, start=30)

    def test_leave(self):
        doctors = models.Shift.objects.create(id=1).doctor_set
        first, second = doctors.create(), doctors.create()
        self.send("leave", doctor=first.id)
        self.send("leave", 409, doctor=second.id)

    def test_inspect(self):
        models.Cupboard.objects.bulk_create([models.Cupboard(id=1), models.Cupboard(id=2)])
        self.send("inspect", cupboard=[1, 2])
        self.send("inspect", cupboard=[2, 1])

    def test_bill(self):
        self.send("bill")
