from django.core.mail import send_mail
from django.db import transaction
from dpq.queue import AtLeastOnceQueue

from shop.models import Order


def ship(queue, job):
    number = job.args["number"]
    Order.objects.filter(number=number).update(is_shipped=True)
    transaction.on_commit(
        lambda: send_mail(
            "Shipped", f"Order {number} is on its way.", "shop@example.com", ["ann@example.com"]
        )
    )


queue = AtLeastOnceQueue(tasks={"ship": ship}, notify_channel="shop")
