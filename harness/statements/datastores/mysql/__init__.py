"""MySQL and MariaDB as a data store."""
