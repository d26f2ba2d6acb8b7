from django.contrib.auth.models import User
from oidc_provider.models import Client, ResponseType

User.objects.create_user("ann", password="secret")
wiki = Client.objects.create(
    client_id="wiki",
    client_secret="example",
    jwt_alg="HS256",
    redirect_uris=["https://wiki.example/back"],
    require_consent=False,
)
wiki.response_types.add(ResponseType.objects.get(value="code"))
