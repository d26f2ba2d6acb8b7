from desk.models import Ticket


def test_assign(client, db):
    ticket = Ticket.objects.create()
    client.post(f"/tickets/{ticket.id}/assign", {"owner": "ann"})
    assert Ticket.objects.get().owner == "ann"


def test_close(client, db):
    ticket = Ticket.objects.create()
    client.post(f"/tickets/{ticket.id}/close")
    assert Ticket.objects.get().status == "closed"
