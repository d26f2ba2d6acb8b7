from django.contrib.auth.models import User
from oauth2_provider.models import Application

User.objects.create_user("ann", password="secret")
Application.objects.create(client_id="phone", client_type="public", authorization_grant_type="password")
