import httpx
from django.conf import settings
from jaiminho.send import save_to_outbox


@save_to_outbox
def announce(number):
    httpx.post(f"{settings.WAREHOUSE_URL}/orders", json={"number": number}).raise_for_status()
