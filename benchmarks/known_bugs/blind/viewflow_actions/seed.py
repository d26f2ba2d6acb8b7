from django.contrib.auth.models import User

for name in ["ann", "bob"]:
    User.objects.create_superuser(name, password="secret")
