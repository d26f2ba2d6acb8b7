from dpq.commands import Worker

from shop.queue import queue


class Command(Worker):
    queue = queue
