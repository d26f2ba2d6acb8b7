"""What we know about frameworks and libraries: their entry points, their locks and their effects.

Each entry is a qualified name, as a frame shows it or as `meanings.py` finds it in the source, with `*` for
any text. Calls are left out of a name, so `redis.Redis().lock()` is `redis.Redis.lock`. An entry that begins
with `*` is a method that we recognize on any object of a library, or of unknown origin. The functions and
classes that a project defines have no such name, so they never match an entry, whatever they are called.
"""

from __future__ import annotations

import re
import sys
from fnmatch import translate
from functools import cached_property
from typing import Final


class Names:
    """A set of qualified names, made from entries that are separated by white space."""

    def __init__(self, entries: str) -> None:
        self._entries = entries.split()

    @cached_property
    def _pattern(self) -> re.Pattern[str]:
        return re.compile("|".join(map(translate, self._entries)))

    def __contains__(self, name: str) -> bool:
        return self._pattern.match(name) is not None


# Tests ---------------------------------------------------------------------------------------------------

TEST_RUNNERS: Final = Names("pytest.* _pytest.* pluggy.* xdist.* execnet.* __main__.*")
SET_UP: Final = Names("""
    factory.* model_bakery.* mixer.* polyfactory.* _pytest.fixtures.call_fixture_func
    _pytest.fixtures._teardown_yield_fixture *.setUp *.asyncSetUp *.setUpClass *.setUpTestData *.setUpModule
    *.tearDown *.asyncTearDown *.tearDownClass *.tearDownModule *._pre_setup *._post_teardown *.doCleanups
    *.setup_databases starlette.*.lifespan fastapi.*.lifespan litestar.*.lifespan
""")
"""The functions that prepare a test or clean up after it, and that start or stop an ASGI application."""
PASSING_ON: Final = Names("""
    unittest.* mock.* _pytest.* pytest_* asyncio.runners.* asyncio.base_events.* asyncio.tasks.* uvloop.*
    anyio._core._eventloop.* anyio._backends.* asgiref.sync.AsyncToSync.* django.test.testcases.*.assert*
    django.test.testcases.*._assert*
""")
"""Assertions, mocks, and whatever runs a coroutine for a test."""
THREAD_HANDOVERS: Final = Names("""
    asgiref.sync.SyncToAsync.__call__ asyncio.threads.to_thread anyio.*.BlockingPortal.call
    anyio.*.AsyncIOBackend.run_sync_in_worker_thread
""")
"""The functions that give their work to another thread, and wait for it."""
TEST_CLIENTS: Final = Names("""
    django.test.client.* rest_framework.test.* werkzeug.test.* werkzeug.wrappers.* starlette.testclient.*
    webtest.*
""")
MOCK_MODULES: Final = ("unittest.mock", "mock.mock")
CALL_COUNTS: Final = Names("*.assert_called_once* *.assert_awaited_once* *.call_count *.await_count")

# Entry points --------------------------------------------------------------------------------------------

COMMAND_RUNNERS: Final = Names("django.core.management.* click.* typer.*")
TASK_RUNNERS: Final = Names("""
    celery.* dramatiq.* huey.* rq.* django.tasks.* django_tasks.* django_q.* procrastinate.* taskiq.*
""")
VIEW_RUNNERS: Final = Names("""
    django.views.* rest_framework.views.* ninja.* flask.app.* flask.views.* starlette.* fastapi.* litestar.*
    falcon.* quart.* sanic.* aiohttp.web* graphql.*
""")
JOB_STARTERS: Final = Names("""
    rq.job.Job._execute huey.api.TaskWrapper.create_task.<locals>.execute django.tasks.*.Task.call
    django_tasks.*.Task.call
""")
"""The functions that run a job at once, and hide its exception."""
CLASS_BASED_VIEWS: Final = Names("""
    django.views.generic.base.View.as_view.<locals>.view
    rest_framework.viewsets.ViewSetMixin.as_view.<locals>.view
""")
ENTRY_DECORATORS: Final = Names("""
    *.task *.shared_task *.db_task *.periodic_task *.db_periodic_task *.actor *.job *.scheduled_job *.command
    *.route *.api_route *.websocket *.api_view *.action *.get *.post *.put *.patch *.delete *.mutation
""")
ENTRY_CLASSES: Final = Names(
    "*View *ViewSet *Admin *Resource *Controller *Endpoint *Mutation *Consumer *Middleware *MiddlewareMixin"
)
"""The base classes of libraries whose `HANDLERS` serve requests."""
READING_VIEWS: Final = Names("*.ListView *.ListAPIView *.RetrieveAPIView *.DetailView *.ReadOnlyModelViewSet")
HANDLERS: Final = Names("""
    get post put patch delete create update partial_update destroy perform_* form_valid mutate receive
    receive_json save_model save_formset save_related delete_model delete_queryset response_* on_post on_put
    on_patch on_delete __call__
""")
BEFORE_HANDLERS: Final = Names("dispatch setup initial get_object get_queryset __init__")
COMMAND_HANDLERS: Final = Names("*Command.handle")
ADMINS: Final = Names("*Admin")
AFTER_ADMINS_SAVE: Final = ("response_change", "response_post_save_change")
"""Django's admin calls these in the transaction in which it has updated an existing row. Its other hooks also
run for a new row, whose lock keeps no two requests apart."""
ROUTERS: Final = Names(
    "*.path *.re_path *.url *.add_url_rule *.add_route *.add_api_route *.Route *.add_action"
)
SAVERS: Final = Names("*Serializer.create *Serializer.update *Serializer.save *Form.save")
"""The methods that a framework calls for whoever saves an object of their class."""
HOOK_DECORATORS: Final = Names("""
    *.receiver *.listens_for *.connect *.connect_via *.setter *.register *.hookimpl *.hook
""")
SIGNAL_RECEIVERS: Final = Names("*.receiver")
SIGNAL_CONNECTORS: Final = Names("*.connect *.connect_via *.listen")
SIGNAL_SENDERS: Final = {
    "django.dispatch.dispatcher": ("send", "send_robust", "asend", "asend_robust"),
    "blinker.base": ("send", "send_async"),
}
"""The sending methods of the class `Signal` in each module."""
MODEL_SIGNALS: Final = Names("pre_init post_init pre_save post_save pre_delete post_delete m2m_changed")
"""Only a stack shows who sends these signals of Django, because any `save` may."""

# ORMs ----------------------------------------------------------------------------------------------------

ORMS: Final = Names("django.db.* sqlalchemy.* sqlmodel.* flask_sqlalchemy.*")
WITHIN_ORMS: Final = Names("""
    django.db.models.base.* django.db.models.query.* django.db.models.deletion.* django.db.models.fields.*
    sqlalchemy.event.* sqlalchemy.sql.* sqlalchemy.engine.* sqlalchemy.orm.session.*
""")
SAVING: Final = Names("""
    *.save *.asave *.delete *.adelete *.create *.acreate *.get_or_create *.aget_or_create *.update_or_create
    *.aupdate_or_create *.bulk_create *.abulk_create
""")
WRITING: Final = Names("""
    *.save *.asave *.delete *.adelete objects.*create objects.*update *.bulk_update session.add
    session.add_all session.merge
""")
"""The calls that probably write, by their method and the attribute before it. They only serve to name a new
write that no test has reached."""
QUERYING: Final = Names("""
    *.filter *.filter_by *.exclude *.where *.all *.query *.get_queryset *.order_by *.annotate *.using
    *.select_related *.select_for_update *.with_for_update
""")
"""The methods that return a query."""
FETCHING: Final = Names("""
    *.get *.aget *.first *.afirst *.last *.one *.create *.acreate *.filter *.all *.get_or_404
    *.get_object_or_404
""")
"""The calls that return rows of the class on which they are made, or which they get first."""
_OF_ORMS: Final = "save delete create filter first all execute commit flush refresh merge send close write"
SHARED_METHODS: Final = frozenset({*dir(dict), *dir(list), *dir(set), *dir(str), *_OF_ORMS.split()})
"""The methods that many libraries have, so a call on an unknown object need not be a project's."""
DUPLICATE_HANDLER: Final = ("django.db.models.query", "QuerySet.get_or_create")
"""The function that reads the other request's row if a unique index refuses its own."""
DUPLICATE_ERRORS: Final = frozenset(
    {"IntegrityError", "UniqueViolation", "DatabaseError", "DBAPIError", "SQLAlchemyError"}
)
"""The exceptions that include the refusal of a unique index."""
TRANSACTIONS: Final = Names("*.atomic")

# Locks ---------------------------------------------------------------------------------------------------

ROW_LOCKS: Final = Names("*.select_for_update *.with_for_update")
OTHER_LOCKS: Final = Names("""
    *.acquire *.lock *.setnx django.core.cache.*.add django.core.cache.*.aadd flask_caching.*.add
    *.pg_advisory_* *.pg_try_advisory_* *.get_lock fcntl.flock fcntl.lockf threading.Lock threading.RLock
    asyncio.Lock filelock.* fasteners.* portalocker.* lockfile.* redis.*Lock redis_lock.* redlock.*
    pottery.*Redlock aioredlock.* sherlock.* pglock.* django_pglocks.* django_pg_utils.*lock*
    django_mysql.locks.* celery_once.* celery_singleton.* dramatiq.rate_limits.* *.lock_task
""")
LOCK_KEYWORDS: Final = ("nx", "with_for_update")
"""The arguments that make a lock of Redis' `set`, or of a read of SQLAlchemy."""
CLAIMS: Final = Names("*.update *.aupdate *.rowcount")
"""What tells a caller whether its conditional update has changed a row."""
WITHOUT_LOCKS: Final = Names(
    " ".join(f"{module}.*" for module in sorted(sys.stdlib_module_names))
    + """
    django.* rest_framework.* flask.* flask_login.* flask_sqlalchemy.* werkzeug.* fastapi.* starlette.*
    sqlalchemy.* sqlmodel.* celery.* click.* typer.* pydantic.* ninja.* graphene.* strawberry.* asgiref.*
    drf_spectacular.* drf_yasg.* django_ratelimit.* tenacity.* backoff.* typing_extensions.* *.atomic *.begin
    *.begin_nested *.no_autoflush *.app_context
    """
)
"""The decorators and context managers that take no lock, unless they are listed above. Any other one may."""
DISABLED_LOCKS: Final = {"django.core.cache.backends.dummy": "DummyCache.add"}
"""The methods that always grant a lock, unlike those of production."""

# Effects -------------------------------------------------------------------------------------------------

EFFECTS: Final = Names("""
    *.delay *.apply_async *.delay_on_commit *.enqueue *.enqueue_job *.sendmail smtplib.*.send_message
    django.core.mail.*send* django.core.mail.mail_* flask_mail.*.send requests.post requests.Session.post
    httpx.post httpx.*Client.post stripe.*.create stripe.*.capture stripe.*.confirm stripe.*.pay
    twilio.*.create sendgrid.*.send boto3.*.send_* boto3.*.publish slack_sdk.*.chat_postMessage kafka.*.send
    confluent_kafka.*.produce pika.*.basic_publish redis.*.publish
""")
"""The calls that do something each time, even if their result is used."""
CELERYS_QUEUING: Final = ("delay", "apply_async")
HARMLESS: Final = Names("""
    logging.* structlog.* loguru.* warnings.* traceback.* builtins.print sys.stdout.* sys.stderr.* click.echo
    *.stdout.write *.stderr.write flask.*.logger.* celery.utils.log.* statsd.* datadog.* ddtrace.*
    prometheus_client.* opentelemetry.* sentry_sdk.* newrelic.* elasticapm.* tqdm.* time.* datetime.*
    asyncio.sleep random.* secrets.* uuid.* django.utils.* django.core.cache.* flask_caching.*
    django.contrib.messages.* *Admin.message_user requests.get requests.head requests.Session.get httpx.get
    httpx.head httpx.*Client.get *.raise_for_status stripe.*.retrieve stripe.*.list smtplib.*.quit
    smtplib.*.login smtplib.*.starttls smtplib.*.ehlo
""")
"""Logging, metrics, clocks, caches and reads, which may be used any number of times."""
REPORTING: Final = Names("""
    *.debug *.info *.warning *.error *.exception *.critical *.incr *.increment *.decr *.gauge *.timing
    *.histogram
""")
"""The interfaces of `logging` and StatsD, whose methods take a text first."""
PURE: Final = Names("builtins.* contextlib.* functools.* json.* re.* math.* decimal.* typing.* *.json")
"""The calls that say nothing about the function that makes them."""
IDEMPOTENCY_KEYS: Final = Names("""
    idempotency_key [Ii]dempotency-[Kk]ey [Xx]-[Ii]dempotency-[Kk]ey IdempotencyToken ClientToken
    ClientRequestToken MessageDeduplicationId PayPal-Request-Id _job_id
""")
"""The arguments and headers for which Stripe, the IETF, AWS, PayPal and arq promise to ignore a
repetition."""
DEFERRING: Final = {
    "django.db.backends.base.base": "BaseDatabaseWrapper.on_commit",
    "starlette.background": "BackgroundTask.__init__",
}
"""The methods that take a function, and call it later for its effect."""
HTTP_CLIENTS: Final = (("requests.sessions", "Session"), ("httpx", "Client"), ("httpx", "AsyncClient"))
"""The module and the name of each class whose `send` takes a request, and returns its response."""
