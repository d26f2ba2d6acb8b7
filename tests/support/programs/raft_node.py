"""A small Raft that stores registers, and speaks JSON lines. BUG plants one of these bugs:

early_ack   the leader acknowledges a write when it is on its own disk, before a follower has it
late_vote   a vote reaches the disk only with the next entry, so a node that restarts in between votes again
late_sync   a follower confirms entries a millisecond before it syncs them
no_elections  a node that has restarted never stands for election
"""

import asyncio
import json
import os
import random
import sys
import time

BUG = os.environ.get("BUG", "")
ME, LISTEN, PORT, PATH = sys.argv[1], sys.argv[2], int(sys.argv[3]), sys.argv[4]
PEERS = dict(word.split("=") for word in sys.argv[5:])


class Node:
    def __init__(self):
        self.term, self.vote, self.log = 0, None, [[0, None]]
        self.file = open(PATH, "a+")  # noqa: SIM115
        self.file.seek(0)
        whole = self.file.read().rpartition("\n")
        self.file.truncate(len(whole[0] + whole[1]))
        for line in whole[0].splitlines():
            self.term, self.vote, start, entries = json.loads(line)
            self.log[start:] = entries
        self.leads, self.applied, self.values, self.waiting = False, 0, {}, {}
        self.links, self.wake, self.tasks = {}, {peer: asyncio.Event() for peer in PEERS}, set()
        self.postpone()

    def save(self, start=None):
        start = len(self.log) if start is None else start
        self.file.write(json.dumps([self.term, self.vote, start, self.log[start:]]) + "\n")
        self.file.flush()
        os.fsync(self.file.fileno())

    def postpone(self):
        self.election_at = time.monotonic() + random.uniform(0.3, 0.6)

    def spawn(self, work):
        self.tasks.add(task := asyncio.create_task(work))
        task.add_done_callback(self.tasks.discard)

    def see(self, term):
        if term > self.term:
            self.term, self.vote, self.leads = term, None, False
            self.save()

    async def call(self, peer, **message):
        link = self.links.pop(peer, None)
        try:
            async with asyncio.timeout(0.25):
                link = link or await asyncio.open_connection(PEERS[peer], PORT, limit=1 << 24)
                link[1].write(json.dumps({"sender": ME, **message}).encode() + b"\n")
                answer = json.loads(await link[0].readline())
        except (OSError, ValueError):
            return link[1].close() if link else None
        if self.links.setdefault(peer, link) is not link:
            link[1].close()
        self.see(answer["term"])
        return answer

    async def elect(self):
        if BUG == "no_elections" and self.term:
            await asyncio.Event().wait()
        while True:
            await asyncio.sleep(max(self.election_at - time.monotonic(), 0.01))
            if self.leads:
                self.postpone()
            elif time.monotonic() >= self.election_at:
                self.term, self.vote = self.term + 1, ME
                self.save()
                self.postpone()
                for peer in PEERS:
                    self.spawn(self.ask_for_vote(peer, self.term))

    async def ask_for_vote(self, peer, term):
        answer = await self.call(peer, type="vote", term=term, last=[self.log[-1][0], len(self.log)])
        if answer and answer["ok"] and self.term == term and not self.leads:  # with its own, two of three
            print(f"{ME} leads in term {term}", flush=True)
            self.leads = True
            self.append(None)
            for each in PEERS:
                self.spawn(self.replicate(each, term))

    def on_vote(self, sender, term, last):
        ok = term == self.term and self.vote in (None, sender) and last >= [self.log[-1][0], len(self.log)]
        if ok:
            self.vote = sender
            if BUG != "late_vote":
                self.save()
            self.postpone()
        return ok

    def append(self, command):
        self.log.append([self.term, command])
        self.save(len(self.log) - 1)
        for event in self.wake.values():
            event.set()

    async def replicate(self, peer, term):
        start, step = len(self.log) - 1, 1
        while self.leads and self.term == term:
            self.wake[peer].clear()
            entries, before = self.log[start:], self.log[start - 1][0]
            answer = await self.call(
                peer,
                type="append",
                term=term,
                start=start,
                before=before,
                entries=entries,
                commit=self.applied,
            )
            if not answer or self.term != term:
                await asyncio.sleep(0.1)
            elif not answer["ok"]:
                start, step = max(1, start - step), step * 2
            else:
                start, step = start + len(entries), 1
                if self.log[start - 1][0] == term:
                    self.commit(start - 1)
                timer = asyncio.get_running_loop().call_later(0.1, self.wake[peer].set)
                await self.wake[peer].wait()
                timer.cancel()

    def on_append(self, sender, term, start, before, entries, commit):
        if term < self.term:
            return False
        self.postpone()
        if start > len(self.log) or self.log[start - 1][0] != before:
            return False
        for index, entry in enumerate(entries, start):
            if index >= len(self.log) or self.log[index][0] != entry[0]:
                self.log[index:] = entries[index - start :]
                if BUG == "late_sync":
                    asyncio.get_running_loop().call_later(0.001, self.save, index)
                else:
                    self.save(index)
                break
        self.commit(min(commit, start + len(entries) - 1))
        return True

    def commit(self, index):
        while self.applied < index:
            self.applied += 1
            term, command = self.log[self.applied]
            held = command and self.values.get(command["key"])
            if command and "value" in command and command.get("expect", held) == held:
                self.values[command["key"]] = command["value"]
            if (waiter := self.waiting.pop((self.applied, term), None)) and not waiter.done():
                waiter.set_result(held)

    async def on_client(self, command):
        if not self.leads or self.log[self.applied][0] != self.term:
            return {"refused": "not the leader"}
        self.append(command)
        if BUG == "early_ack" and "value" in command and "expect" not in command:
            return {"held": None}
        waiter = self.waiting[len(self.log) - 1, self.term] = asyncio.get_running_loop().create_future()
        return {"held": await asyncio.wait_for(waiter, 0.8)}

    async def serve(self, reader, writer):
        try:
            while (line := await reader.readline()).endswith(b"\n"):
                message = json.loads(line)
                if kind := message.pop("type", None):
                    self.see(message["term"])
                    answer = {"ok": getattr(self, f"on_{kind}")(**message), "term": self.term}
                else:
                    answer = await self.on_client(message) if message else {"leads": self.leads}
                writer.write(json.dumps(answer).encode() + b"\n")
        except OSError:
            pass
        writer.close()


async def main():
    node = Node()
    async with await asyncio.start_server(node.serve, LISTEN, PORT, limit=1 << 24):
        await node.elect()


if __name__ == "__main__":
    asyncio.run(main())
