"""Fakes of outside services, such as a payment provider. See docs/how-to/service.md.

Read `description.py` first.

A fake is not a node. It is served from the process of the clients, where the test's code lives, so no fault
can kill it, and rules can read what it has received. It has an address of its own all the same, so that the
faults of connections can hit it.

description  `Fake` and `FakeSmtp`, as a test writes them, and `RunningFake`, as its rules see them
messages     what a fake has received: `HttpRequest` and `Email`
effects      what those messages would have done to the real service, as rows
handlers     calls a function, a WSGI application or an ASGI application with a request
http_server  HTTP/1.1 for those
smtp_server  SMTP
serving      the thread that serves all fakes of a run, and their failures
"""
