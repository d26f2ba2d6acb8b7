"""A user answers the challenge of privacyIDEA on her phone."""

import sys
from base64 import b32encode, urlsafe_b64encode
from pathlib import Path

import httpx
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from stormcellar import Postgres, Service, journey

HERE = Path(__file__).parent
GUNICORN = [sys.executable, "-m", "gunicorn", "--workers=2", "--bind={address}"]


@journey
def confirm_a_login(node, set_up):
    http = httpx.Client(base_url=node.url)
    key = rsa.generate_private_key(65537, 2048)

    def post(path, **form):
        return http.post(path, data={"serial": "PHONE", **form}).json()

    with set_up:
        login = http.post("/auth", data={"username": "admin", "password": "secret"}).json()
        http.headers["Authorization"] = login["result"]["value"]["token"]
        credential = post("/token/init", type="push", genkey=1, pin="1234")["detail"]["enrollment_credential"]
        public = urlsafe_b64encode(
            key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        )
        assert post("/ttype/push", enrollment_credential=credential, pubkey=public.decode(), fbtoken="none")[
            "result"
        ]["value"]
    transaction = {"transaction_id": post("/validate/check", **{"pass": "1234"})["detail"]["transaction_id"]}
    nonce = http.get("/token/challenges/PHONE").json()["result"]["value"]["challenges"][0]["challenge"]
    signature = b32encode(key.sign(f"{nonce}|PHONE".encode(), padding.PKCS1v15(), SHA256())).decode()
    assert post("/ttype/push", nonce=nonce, signature=signature)["result"]["value"]
    assert http.get("/validate/polltransaction", params=transaction).json()["result"]["value"]
    assert post("/validate/check", **{"pass": ""}, **transaction)["result"]["value"]
    assert not post("/validate/check", **{"pass": ""}, **transaction)["result"]["value"]  # it has been used


def test_privacyidea_challenges(chaos_run):
    server = Service(
        {"app": [*GUNICORN, "privacyidea.app:create_app('production')"], "db": Postgres(driver="psycopg2")},
        env={"PRIVACYIDEA_CONFIGFILE": str(HERE / "pi.cfg"), "DATABASE_URL": "{db_url}", "DATA": "{data}"},
        prepare={"app": [sys.executable, "seed.py"]},
        cwd=HERE,
    )
    chaos_run(server, confirm_a_login)
