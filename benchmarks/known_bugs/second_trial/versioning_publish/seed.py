from cms.api import create_page
from django.contrib.auth.models import User

ann = User.objects.create_superuser("ann", password="secret")
create_page("News", "page.html", "en", created_by=ann)
