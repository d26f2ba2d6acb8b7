import os
from pathlib import Path

from privacyidea.app import create_app
from privacyidea.lib.auth import create_db_admin
from privacyidea.lib.policy import set_policy
from privacyidea.models import db

Path(os.environ["DATA"], "enckey").write_bytes(os.urandom(96))
with create_app("production", silent=True).app_context():
    db.create_all()
    create_db_admin("admin", password="secret")
    push = {
        "push_firebase_configuration": "poll only",
        "push_registration_url": "https://mfa.example/ttype/push",
    }
    set_policy("push", scope="enrollment", action=push)
