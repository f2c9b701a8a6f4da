"""The tables of the Django application that TestDjango serves."""

from django.db import models


class Account(models.Model):
    balance = models.BigIntegerField()


class Transfer(models.Model):
    source = models.ForeignKey(Account, models.PROTECT, related_name="sent")
    target = models.ForeignKey(Account, models.PROTECT, related_name="received")
    amount = models.BigIntegerField()
