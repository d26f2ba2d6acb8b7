from contextlib import nullcontext

from django.conf import settings
from django.db import transaction
from django.db.models import F
from django.http import HttpResponse
from django.urls import path

from desk import models
from desk.layers import Repository

REMEDIED = settings.REMEDIED
DRUGS = Repository(models.Drug)


def done(has_worked=True):
    return HttpResponse(status=204 if has_worked else 409)


def locked(model):
    return model.objects.select_for_update() if REMEDIED else model.objects


def take_dose(id):
    drug = DRUGS.load(id, locks=REMEDIED)
    if has_dose := drug.doses > 0:
        DRUGS.keep(drug, doses=drug.doses - 1)
    return has_dose


@transaction.atomic
def dispense(request, id):
    return done(take_dose(id))


@transaction.atomic
def spend(request, id):
    if has_money := locked(models.Budget).get(id=id).cents > 0:
        models.Budget.objects.filter(id=id).update(cents=F("cents") - 1)
    return done(has_money)


@transaction.atomic
def redeem(request, id):
    if is_valid := locked(models.Voucher).get(id=id).uses > 0:
        voucher = models.Voucher.objects.select_for_update().get(id=id)
        voucher.uses -= 1
        voucher.save()
    return done(is_valid)


def rename(request, id):
    patient = models.Patient.objects.get(id=id)
    patient.name = "new"
    patient.save(update_fields=["name"] if REMEDIED else None)
    return done()


def discharge(request, id):
    return done(models.Patient.objects.filter(id=id).update(is_discharged=True))


def register(request, id):
    return done(models.Login.objects.get_or_create(mail=f"{id}@example.org")[1])


def label(request, id):
    if REMEDIED:
        models.Label.objects.get_or_create(text=id)
    elif not models.Label.objects.filter(text=id).exists():
        models.Label.objects.create(text=id)
    return done()


@transaction.atomic
def admit(request, id):
    ward = locked(models.Ward).get(id=id)
    if has_bed := ward.stay_set.count() < ward.beds:
        ward.stay_set.create()
    return done(has_bed)


@transaction.atomic
def schedule(request, id):
    surgeries, start = locked(models.Theatre).get(id=id).surgery_set, int(request.POST["start"])
    if is_free := not surgeries.filter(start__lt=start + 60, end__gt=start).exists():
        surgeries.create(start=start, end=start + 60)
    return done(is_free)


@transaction.atomic
def leave(request, id):
    doctors = locked(models.Shift).get(id=id).doctor_set
    if may_leave := doctors.filter(is_on_call=True).count() > 1:
        doctors.filter(id=request.POST["doctor"]).update(is_on_call=False)
    return done(may_leave)


@transaction.atomic
def inspect(request, id):
    ids = request.POST.getlist("cupboard")
    for cupboard in sorted(ids) if REMEDIED else ids:
        models.Cupboard.objects.filter(id=cupboard).update(checks=F("checks") + 1)
    return done()


def bill(request, id):
    with transaction.atomic() if REMEDIED else nullcontext():
        made = models.Bill.objects.create()
        models.Bill.objects.filter(id=made.id).update(is_sent=True)
    return done()


VIEWS = dispense, spend, redeem, rename, discharge, register, label, admit, schedule, leave, inspect, bill
urlpatterns = [path(f"{view.__name__}/<int:id>", view) for view in VIEWS]
