"""Several devices share a calendar of Xandikos, in which no two events may have the same UID."""

import re
import sys
from pathlib import Path

import httpx
from stormcellar import Refused, Scenario, Service, eventually, operation

http = httpx.Client(timeout=5)
CALENDAR = "/user/calendars/calendar/"
EVENT = (
    "BEGIN:VCALENDAR\r\nVERSION:2.0\r\nPRODID:-//example//EN\r\nBEGIN:VEVENT\r\nUID:{uid}\r\nSUMMARY:{title}\r\n"
    "DTSTAMP:20260101T000000Z\r\nDTSTART:20260601T090000Z\r\nEND:VEVENT\r\nEND:VCALENDAR\r\n"
)
QUERY = """<calendar-query xmlns="urn:ietf:params:xml:ns:caldav"><prop xmlns="DAV:">
<calendar-data xmlns="urn:ietf:params:xml:ns:caldav"/></prop>
<filter><comp-filter name="VCALENDAR"/></filter></calendar-query>"""


def send(node, method, name, content=None):
    headers = {"Content-Type": "text/calendar"}
    response = http.request(method, f"{node.url}{CALENDAR}{name}.ics", content=content, headers=headers)
    if response.status_code in (412, 423):  # the UID is taken, or the calendar is locked
        raise Refused(response.reason_phrase)
    response.raise_for_status()


class Calendar(Scenario):
    @operation(weight=2)
    def add(self, node, id, random):
        uid = f"meeting-{random.randrange(20)}"
        send(node, "PUT", id, EVENT.format(uid=uid, title="Meeting"))
        return [id, uid]

    @operation(event=add)
    def edit(self, node, event):
        send(node, "PUT", event[0], EVENT.format(uid=event[1], title="Important meeting"))
        return event

    @operation(event=edit)
    def delete(self, node, event):
        send(node, "DELETE", event[0])

    @eventually
    def uids_are_unique(self, node):
        headers = {"Content-Type": "text/xml", "Depth": "1"}
        response = http.request("REPORT", node.url + CALENDAR, content=QUERY, headers=headers)
        uids = re.findall(r"UID:(meeting-\d+)", response.raise_for_status().text)
        assert len(uids) == len(set(uids)), sorted(uids)


def test_calendar(chaos_run):
    options = ["--defaults", "--directory={data}/dav", "--listen-address={host}", "--port={port}"]
    server = Service(
        [sys.executable, "-m", "xandikos", "serve", *options], nodes=1, cwd=Path(__file__).parent
    )
    chaos_run(server, Calendar)
