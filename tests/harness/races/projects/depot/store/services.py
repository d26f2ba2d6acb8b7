from django.db import transaction

from store.models import Bin, Door, Parcel

courier = clock = None


@transaction.atomic
def pick(number, parts):
    Bin.objects.select_for_update().get(pk=number).take(parts)


def ship(parcel):
    """Correct by itself, but `cancel` does not expect it."""
    if not Parcel.objects.filter(pk=parcel.pk, state="new").update(state="shipped"):
        raise ValueError("it is not new")


def cancel(number):
    if Parcel.objects.get(pk=number).state == "shipped":
        raise ValueError("it has left")
    Parcel.objects.filter(pk=number).update(state="cancelled")


def announce(parcel):
    if not parcel.is_announced:
        Parcel.objects.filter(pk=parcel.pk).update(is_announced=True)
        courier.send_sms(parcel.pk, clock.now())


async def visit(door):
    door.visits += 1
    await door.asave()


async def leave(number):
    while True:
        door = await Door.objects.aget(pk=number)
        courier.reserve_slot()
        if await Door.objects.filter(pk=number, visits=door.visits).aupdate(visits=door.visits - 1):
            return
