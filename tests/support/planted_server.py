"""A server of lists that speaks Redis' protocol, with one planted bug. `planted.py` describes it.

Any command that is no read appends its last word to the list of its key, so that it accepts any script.

Usage: planted_server.py HOST PORT FOLDER BUG
"""

import os
import signal
import socketserver
import sys
import threading

host, port, folder, bug = sys.argv[1:]
lists, unwritten, lock = {}, [], threading.Lock()
RARE = b"SADD"
"""The command that the bugs of a single command need."""


def crash(*_):
    signal.raise_signal(signal.SIGSEGV)


def give_up():
    if bug == "segfault-after-error":
        crash()
    if bug == "assertion-after-error":
        print("server: log.c:88: append: Assertion `written == wanted' failed.", flush=True)
        os.abort()
    print("the log has failed", flush=True)
    os._exit(1)


def store(record):
    if bug == "acknowledges-early":
        unwritten.append(record)
        if len(unwritten) == 1:
            return
        record = unwritten.pop(0)
    try:
        while record:
            record = record[os.write(log, record) :]
    except OSError:
        if bug != "ignores-failed-write":
            give_up()
    try:
        os.fsync(log)
    except OSError:
        if bug != "ignores-failed-sync":
            give_up()


def read_log():
    try:
        file = os.open(f"{folder}/log", os.O_RDONLY)
    except FileNotFoundError:
        return b""
    except OSError:
        return b"" if bug == "ignores-failed-open" else give_up()
    try:
        return os.read(file, 1 << 24)
    except OSError:
        return b"" if bug == "ignores-failed-read" else give_up()


def recover():
    """The log ends at its first damaged record."""
    stored, size = read_log(), 0
    for line in stored.split(b"\n")[:-1]:
        try:
            key, element = map(bytes.fromhex, line[1:].decode().split(" "))
        except ValueError:
            break
        size += len(line) + 1
        if bug != "forgets":
            lists.setdefault(key, []).append(element)
    file = os.open(f"{folder}/log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    if size < os.fstat(file).st_size and bug != "keeps-torn-record":
        os.ftruncate(file, size)
    return file


def change(key, element):
    if bug == "sanitizer-report" and not lists:
        print("log.c:41:13: runtime error: signed integer overflow: 2147483647 + 1", flush=True)
    if bug == "child-crashes" and not lists:
        print("worker process 17 was terminated by signal 11", flush=True)
    if bug == "segfault-on-first-data" and not os.path.exists(f"{folder}/crashed"):
        os.mkdir(f"{folder}/crashed")
        crash()
    store(f"+{key.hex()} {element.hex()}\n".encode())
    lists.setdefault(key, []).append(element)


def array(items):
    return b"*%d\r\n" % len(items) + b"".join(b"$%d\r\n%s\r\n" % (len(item), item) for item in items)


def respond(verb, key=b"", *arguments):
    has_bug = key in recovered and key.startswith(b"{")
    match verb:
        case b"PING":
            return b"+PONG\r\n"
        case b"KEYS":
            return array([each for each in lists if each.startswith(key[:-1])])
        case b"TYPE":
            return b"+list\r\n"
        case b"LRANGE":
            return b":0\r\n" if has_bug and bug == "garbles-dump" else array(lists.get(key, []))
        case b"PEXPIRETIME":
            return b":-1\r\n"
        case b"LLEN":
            return b":%d\r\n" % (
                0 if has_bug and bug == "counter-falls" else len(lists[key]) + len(recovered)
            )
        case b"FLAG":
            return b"+1.0\r\n" if has_bug and bug == "changes-type" else b"+true\r\n"
    if verb != b"SET" and not key.startswith(b"{"):
        return b"-ERR unknown command\r\n"
    change(key, b"".join(arguments[-1:])[:20])
    return b"+OK\r\n"


class Handler(socketserver.StreamRequestHandler):
    disable_nagle_algorithm = True

    def handle(self):
        for line in self.rfile:
            words = [self.rfile.read(int(self.rfile.readline()[1:]) + 2)[:-2] for _ in range(int(line[1:]))]
            if words[0] == RARE and bug == "command-hangs":
                threading.Event().wait()
            if words[0] == RARE and bug == "command-disconnects":
                return
            if words[:2] == [b"RPUSH", b"{ns6}k1"] and bug == "disconnects-once":
                return
            with lock:
                is_garbled = words[0] == RARE and bug == "internal-error"
                response = b"?\r\n" if is_garbled else respond(*words)
            self.wfile.write(response)


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128


if bug == "segfault-in-shutdown":
    signal.signal(signal.SIGTERM, crash)
log = recover()
recovered = set(lists)
Server((host, int(port)), Handler).serve_forever()
