"""Lets Celery write the reports that users ask for.

`python reports.py migrate` creates the table. `python reports.py sweep` sends the tasks of unwritten reports
again, because Celery's Redis broker loses a task if the response that delivers it to a worker is lost.
"""

import logging
import os
import sys
import time

import django
from celery import Celery
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection, models
from django.http import JsonResponse
from django.urls import path

SWEEP_S = 10
DATABASE = {name: os.environ[f"DB_{name}"] for name in ("HOST", "PORT", "USER", "PASSWORD", "NAME")}
KEEPALIVE = {"connect_timeout": 3, "keepalives_idle": 2, "keepalives_interval": 1, "tcp_user_timeout": 5000}
settings.configure(
    ALLOWED_HOSTS=["*"],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "OPTIONS": KEEPALIVE, **DATABASE}},
    LOGGING_CONFIG=None,  # so that the exception behind an HTTP 500 goes to standard error
    ROOT_URLCONF=__name__,
    SECRET_KEY="a key for tests",
)
django.setup()

celery = Celery(broker=os.environ["REDIS_URL"])
celery.conf.update(
    task_acks_late=True,
    task_reject_on_worker_lost=True,
    broker_connection_max_retries=None,
    broker_transport_options={"visibility_timeout": 5, "socket_timeout": 5, "socket_connect_timeout": 5},
)


class Report(models.Model):
    id = models.TextField(primary_key=True)
    is_written = models.BooleanField(default=False)

    class Meta:
        app_label = "reports"


@celery.task(name="write", autoretry_for=(Exception,), max_retries=None, default_retry_delay=1)
def write(id):
    try:
        Report.objects.filter(id=id).update(is_written=True)
    except django.db.Error:
        connection.close()
        raise


def ask(request, id):
    Report.objects.get_or_create(id=id)
    write.delay(id)
    return JsonResponse({})


def reports(request):
    return JsonResponse(dict(Report.objects.values_list("id", "is_written")))


def sweep() -> None:
    while True:
        time.sleep(SWEEP_S)
        try:
            for id in Report.objects.filter(is_written=False).values_list("id", flat=True):
                write.delay(id)
        except Exception as error:
            logging.warning("the next sweep will try again: %r", error)
        connection.close()


urlpatterns = [path("reports/<id>", ask), path("reports", reports)]
application = get_wsgi_application()

if __name__ == "__main__" and sys.argv[1] == "sweep":
    sweep()
elif __name__ == "__main__":
    with connection.schema_editor() as editor:
        editor.create_model(Report)
