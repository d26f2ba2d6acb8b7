"""PostgreSQL as a data store."""

from stormcellar.old_names import keep_attributes

keep_attributes(__name__)
