"""Redis with a fault of its own, whose undo only succeeds at the node that was struck."""

from stormcellar import fault
from stormcellar.systems.redis import Redis


class Marked(Redis):
    @fault(undo="unmark")
    def mark(self, node):
        return f"marked {self.connect(node).incr('mark')} time"

    def unmark(self, node):
        return self.connect(node).delete("mark") == 1
