import os

from asyncmq.backends.redis import RedisBackend
from asyncmq.conf.global_settings import Settings


class AppSettings(Settings):
    backend = RedisBackend(os.environ["BROKER_URL"])
    enable_stalled_check = True
    stalled_threshold = 10
    stalled_check_interval = 10
