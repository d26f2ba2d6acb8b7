"""Stands in for the cron job of django-mailer's manual."""

import time

import django
from django.core.management import call_command

django.setup()
while True:
    call_command("send_mail", cron=1)
    time.sleep(20)
