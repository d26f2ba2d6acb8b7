from celery import Celery
from django.apps import apps
from django.core.mail import send_mail
from django.db import DatabaseError

app = Celery("events")
app.config_from_object("django.conf:settings", namespace="CELERY")


@app.task(autoretry_for=(DatabaseError, OSError), max_retries=None, default_retry_delay=1)
def confirm(number):
    sign_up = apps.get_model("events.SignUp").objects.get(pk=number)
    send_mail(f"See you at {sign_up.event}", "You have signed up.", None, [sign_up.user.email])
    sign_up.confirmed = True
    sign_up.save()
