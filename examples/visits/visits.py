from stormcellar import Call, Op, Status, Verdict, Workload, numbered


class Visits(Workload):
    """Clients count the visits to pages, and read the counts. No client may see a count fall."""

    name = "visits"

    def generator(self, seed):
        return numbered(lambda i: Op(f="visit" if i % 2 else "read", key=f"page{i // 2 % 20}"))

    def steps(self, op):
        count = yield Call("read", op.key)
        if op.f == "read":
            return int(count or 0)
        yield Call("cas", op.key, (count, int(count or 0) + 1))

    def checkers(self):
        return [NeverFalls()]


class NeverFalls:
    name = "never-falls"

    def check(self, history):
        highest, reads = {}, 0
        for op in history:
            if op.type == "ok" and op.f == "read":
                reads += 1
                if op.value < highest.get((op.process, op.key), 0):
                    text = f"client {op.process} saw {op.key} fall to {op.value}"
                    return Verdict(self.name, Status.INVALID, text)
                highest[op.process, op.key] = op.value
        return Verdict(self.name, Status.VALID if reads else Status.VACUOUS, f"{reads} reads, none lower")
