"""django-cacheops: queries are cached at one node, and invalidated by a process at another."""

import importlib.metadata
import subprocess
import sys
import tempfile

import django  # type: ignore[import-not-found]
from django.conf import settings  # type: ignore[import-not-found]
from django.core.management import call_command  # type: ignore[import-not-found]
from django.db import connection  # type: ignore[import-not-found]
from django.test.utils import CaptureQueriesContext  # type: ignore[import-not-found]
from show import show


def set_up(url: str, database: str) -> None:
    settings.configure(
        INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth", "cacheops"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": database}},
        CACHEOPS_REDIS=url,
        CACHEOPS={"auth.*": {"ops": "all", "timeout": 600}},
    )
    django.setup()


def users() -> "django.db.models.Manager":
    return django.apps.apps.get_model("auth.User").objects


def staff() -> object:
    """Returns the names of the staff, and how many queries reached the database."""
    with CaptureQueriesContext(connection) as queries:
        return [sorted(user.username for user in users().filter(is_staff=True)), len(queries)]


def main(database: str) -> None:
    def elsewhere(*words: str) -> object:
        subprocess.run([sys.executable, __file__, sys.argv[2], database, *words], check=True)
        return staff()

    print("django-cacheops", importlib.metadata.version("django-cacheops"))
    set_up(sys.argv[1], database)
    call_command("migrate", verbosity=0)
    users().create(username="ann", is_staff=True)
    show("cache a query", lambda: [staff(), staff()])
    show("keep it after another change", lambda: elsewhere("create", "bob", "guest"))
    show("invalidate it by a save", lambda: elsewhere("create", "eve", "staff"))
    show("invalidate a model", lambda: elsewhere("invalidate", "auth.User"))
    show("invalidate all", lambda: elsewhere("invalidate", "all"))


match sys.argv[1:]:
    case [url, database, "create", name, role]:
        set_up(url, database)
        users().create(username=name, is_staff=role == "staff")
    case [url, database, "invalidate", what]:
        set_up(url, database)
        call_command("invalidate", what)
    case _:
        with tempfile.NamedTemporaryFile() as file:
            main(file.name)
