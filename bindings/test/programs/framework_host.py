"""framework_host.py RECIPE runs a recipe of the README, and then obeys commands as sql_driver.c does."""

import contextlib
import runpy
import sys

import btrlog.sqlite

recipe = runpy.run_path(sys.argv[1])

if "engine" in recipe:
    engine = recipe["engine"]
    with contextlib.ExitStack() as pool:  # the requests then take turns on three connections
        for _ in range(3):
            pool.enter_context(engine.connect())

    def request(sql):
        with engine.begin() as connection:
            result = connection.exec_driver_sql(sql)
            return result.scalar() if result.returns_rows else ""

else:
    import django.conf
    import django.db

    django.conf.settings.configure(DATABASES=recipe["DATABASES"])
    django.setup()

    def request(sql):
        django.db.connections.close_all()  # as at the end of each request's thread
        with django.db.transaction.atomic(), django.db.connection.cursor() as cursor:
            row = cursor.execute(sql).fetchone()
            return row[0] if row else ""


for line in sys.stdin:
    try:
        print("ok", request(line[2:].strip()), flush=True)
    except Exception as error:  # noqa: BLE001 - each framework has errors of its own
        print("error", str(error).splitlines()[0], btrlog.sqlite.last_error(), flush=True)
