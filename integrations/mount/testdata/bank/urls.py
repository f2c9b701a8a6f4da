"""The pages of the bank. Each reply names the worker that has made it."""

import os

from django.db import connection, transaction
from django.db.models import Sum
from django.http import HttpRequest, JsonResponse
from django.urls import path
from django.views.decorators.csrf import csrf_exempt

from .models import Account, Transfer


def reply(**fields: object) -> JsonResponse:
    return JsonResponse({"worker": os.getpid(), **fields})


def add(number: int, amount: int) -> Account:
    # Reading before writing makes a balance wrong if two workers ever hold the write lock at once.
    account, _ = Account.objects.get_or_create(id=number, defaults={"balance": 0})
    account.balance += amount
    account.save()
    return account


@csrf_exempt
@transaction.atomic
def transfer(request: HttpRequest, key: int) -> JsonResponse:
    amount = key % 97 + 1
    source = add(key % 7, -amount)
    target = add(key % 11, amount)
    Transfer.objects.create(id=key, source=source, target=target, amount=amount)
    return reply()


def look(request: HttpRequest, key: int) -> JsonResponse:
    total = Account.objects.aggregate(total=Sum("balance", default=0))["total"]
    return reply(total=total, found=Transfer.objects.filter(id=key).exists())


def audit(request: HttpRequest) -> JsonResponse:
    with connection.cursor() as cursor:
        integrity = [row[0] for row in cursor.execute("PRAGMA integrity_check").fetchall()]
        columns = [column.name for column in connection.introspection.get_table_description(cursor, "bank_transfer")]
    wrong = []
    for account in Account.objects.all():
        received = account.received.aggregate(sum=Sum("amount", default=0))["sum"]
        sent = account.sent.aggregate(sum=Sum("amount", default=0))["sum"]
        if account.balance != received - sent:
            wrong.append(account.pk)
    keys = list(Transfer.objects.order_by("id").values_list("id", flat=True))
    return reply(integrity=integrity, columns=columns, wrong=wrong, keys=keys)


urlpatterns = [
    path("transfer/<int:key>", transfer),
    path("look/<int:key>", look),
    path("audit", audit),
]
