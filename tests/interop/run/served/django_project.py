"""A Django project with one view."""

from django.conf import settings
from django.urls import path

urlpatterns = []


def configure(view):
    settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="x")
    urlpatterns.append(path("<name>/<request>", view))
