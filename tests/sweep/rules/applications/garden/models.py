from django.db import models


class Seed(models.Model):
    sown_at = models.DateTimeField(null=True)


class Pot(models.Model):
    seeds = models.ManyToManyField(Seed)


class Ban(models.Model):
    pass
