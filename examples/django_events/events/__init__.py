"""A site on which people sign up for events. A Celery task confirms each sign-up by mail.

EVENTS_BUG=early queues that task before the sign-up has been committed.
"""
