"""A wallet pays a Lightning invoice with ecash of a Nutshell mint, which is called melting."""

import secrets
import sys
import time
from pathlib import Path

import bolt11
import httpx
from cashu.core.crypto.b_dhke import step1_alice, step3_alice
from cashu.core.crypto.secp import PublicKey
from stormcellar import Postgres, Service, journey


def new_invoice(sats):
    tags = {
        "payment_hash": secrets.token_hex(),
        "payment_secret": secrets.token_hex(),
        "description": "Coffee",
    }
    invoice = bolt11.Bolt11("bc", int(time.time()), bolt11.Tags.from_dict(tags), sats * 1000)
    return {"unit": "sat", "request": bolt11.encode(invoice, secrets.token_hex())}


def buy_coin(http, sats):
    keyset = http.get("/keys").json()["keysets"][0]
    quote = http.post("/mint/quote/bolt11", json={"unit": "sat", "amount": sats}).json()["quote"]
    coin, secret = {"id": keyset["id"], "amount": sats}, secrets.token_hex()
    blinded, factor = step1_alice(secret)
    order = {"quote": quote, "outputs": [{**coin, "B_": blinded.format().hex()}]}
    signature = http.post("/mint/bolt11", json=order).raise_for_status().json()["signatures"][0]["C_"]
    key = PublicKey(bytes.fromhex(keyset["keys"][str(sats)]))
    unblinded = step3_alice(PublicKey(bytes.fromhex(signature)), factor, key)
    return {**coin, "secret": secret, "C": unblinded.format().hex()}


@journey
def pay_invoices(node, set_up):
    http = httpx.Client(base_url=f"{node.url}/v1", timeout=30)
    with set_up:
        coin, other_coin = buy_coin(http, 16), buy_coin(http, 16)
    first = http.post("/melt/quote/bolt11", json=new_invoice(10)).raise_for_status().json()["quote"]
    second = http.post("/melt/quote/bolt11", json=new_invoice(10)).raise_for_status().json()["quote"]
    assert http.post("/melt/bolt11", json={"quote": first, "inputs": [coin]}).json()["state"] == "PAID"
    assert http.get(f"/melt/quote/bolt11/{first}").json()["state"] == "PAID"
    assert http.post("/melt/bolt11", json={"quote": first, "inputs": [other_coin]}).status_code == 400  # paid
    assert http.post("/melt/bolt11", json={"quote": second, "inputs": [coin]}).status_code == 400  # spent
    assert http.post("/melt/bolt11", json={"quote": second, "inputs": [other_coin]}).json()["state"] == "PAID"
    assert http.get(f"/melt/quote/bolt11/{second}").json()["state"] == "PAID"


def test_mint(chaos_run):
    mint = Service(
        {"app": [sys.executable, "-m", "cashu.mint", "--host={host}", "--port={port}"], "db": Postgres()},
        env={
            "CASHU_DIR": "{data}",
            "MINT_DATABASE": "postgres://{db_user}:{db_password}@{db_host}:{db_port}/{db_name}",
            "MINT_PRIVATE_KEY": "test",
            "MINT_BACKEND_BOLT11_SAT": "FakeWallet",  # Nutshell's own stand-in for a Lightning node
            "FAKEWALLET_DELAY_INCOMING_PAYMENT": "0",
            "MINT_RATE_LIMIT": "false",
        },
        cwd=Path(__file__).parent,
    )
    chaos_run(mint, pay_invoices)
