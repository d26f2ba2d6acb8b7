"""Widespread libraries, whose lines matter less to a user than those of the service."""

_NAMES = """
    aiohappyeyeballs aiohttp aiosignal aiosqlite annotated_doc annotated_types anyio asgiref async_timeout
    asyncpg attr attrs bcrypt blinker certifi cffi charset_normalizer click cloudpickle cryptography
    dateutil dns email_validator falcon fastapi flask frozenlist greenlet h11 h2 hiredis hpack httpcore
    httptools httpx hypercorn hyperframe idna iniconfig itsdangerous jinja2 litestar markdown_it markupsafe
    mdurl msgpack msgspec multidict numpy orjson outcome packaging pluggy propcache psycopg psycopg2
    psycopg_binary psycopg_c pydantic pydantic_core pydantic_settings pygments pytest _pytest
    python_multipart quart redis requests rich sniffio sortedcontainers sqlalchemy starlette tornado trio
    typing_extensions typing_inspection ujson urllib3 uvicorn waitress websockets werkzeug wsproto yaml yarl
"""
KNOWN_LIBRARIES = frozenset(_NAMES.split())
