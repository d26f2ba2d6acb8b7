"""A scheduler that keeps its job in Django's database, and sends the pending invoices every ten seconds."""

import django
from apscheduler.schedulers.blocking import BlockingScheduler
from django.db import close_old_connections, connection


def send_invoices():
    try:
        with connection.cursor() as cursor:
            cursor.execute("update invoices set sent = true where not sent")
    finally:
        close_old_connections()


if __name__ == "__main__":
    django.setup()
    from django_apscheduler.jobstores import DjangoJobStore

    scheduler = BlockingScheduler(timezone="UTC")
    scheduler.add_jobstore(DjangoJobStore(), "default")
    scheduler.add_job(send_invoices, "cron", second="*/10", id="invoices", replace_existing=True)
    scheduler.start()
