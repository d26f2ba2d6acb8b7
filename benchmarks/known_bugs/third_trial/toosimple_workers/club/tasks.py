from django.core.mail import send_mail
from django_toosimple_q.decorators import register_task


@register_task()
def welcome(name):
    send_mail("Welcome", f"Hello, {name}", "club@example.com", [f"{name}@example.com"])
