"""A service that charges each order at a payment provider, and confirms it by mail.

`python checkout.py HOST PORT PROVIDER_URL MAIL_HOST MAIL_PORT [careless]`. It tries again after a lost
response, and if it is careless, it does so without an idempotency key.
"""

import json
import smtplib
import sys
from email.message import EmailMessage
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen


def charge(order):
    key = {} if "careless" in sys.argv else {"Idempotency-Key": order}
    request = Request(f"{sys.argv[3]}/v1/charges", json.dumps({"order": order}).encode(), key)
    while True:
        try:
            with urlopen(request, timeout=2) as response:
                return response.read()
        except ConnectionError:
            continue


def confirm(order):
    message = EmailMessage()
    message["From"], message["To"], message["Subject"] = "shop@example.com", "ann@example.com", order
    message.set_content("Thank you, Zoë")
    with smtplib.SMTP(sys.argv[4], int(sys.argv[5]), "shop", timeout=2) as server:
        server.ehlo()
        if server.has_extn("starttls"):
            server.starttls()
        server.login("shop", "secret")
        server.send_message(message)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = charge(self.path[1:])
        confirm(self.path[1:])
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
