from django.conf import settings
from djstripe.models import APIKey, WebhookEndpoint

key, _ = APIKey.objects.get_or_create_by_api_key(settings.STRIPE_TEST_SECRET_KEY)
key.refresh_account()
WebhookEndpoint.objects.create(
    id="we_shop",
    djstripe_uuid="00000000-0000-4000-8000-000000000001",
    secret="whsec_example",
    enabled_events=["*"],
    status="enabled",
    livemode=False,
    djstripe_owner_account=key.djstripe_owner_account,
)
