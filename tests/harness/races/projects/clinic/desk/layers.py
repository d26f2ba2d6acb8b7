"""Code through which the statements pass, and which no finding may name."""

from django.db import connection


def count_queries(get_response):
    def middleware(request):
        request.queries = 0

        def count(execute, sql, params, many, context):
            request.queries += 1
            return execute(sql, params, many, context)

        with connection.execute_wrapper(count):
            return get_response(request)

    return middleware


class Repository:
    def __init__(self, model):
        self.model = model

    def load(self, key, locks=False):
        return (self.model.objects.select_for_update() if locks else self.model.objects).get(pk=key)

    def keep(self, item, **values):
        for name, value in values.items():
            setattr(item, name, value)
        item.save(update_fields=values)
