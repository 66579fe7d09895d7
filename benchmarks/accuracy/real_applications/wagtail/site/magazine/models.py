"""Pages and snippets."""

import difflib

from django.db import models
from wagtail.models import Page
from wagtail.snippets.models import register_snippet


@register_snippet
class Author(models.Model):
    name = models.CharField(max_length=100)

    def __str__(self):
        return self.name


class FrontPage(Page):
    def get_context(self, request):
        latest = Article.objects.live().order_by("-last_published_at")[:10]
        return super().get_context(request) | {"articles": latest}


class Article(Page):
    standfirst = models.CharField(max_length=200)
    body = models.TextField()
    author = models.ForeignKey(Author, on_delete=models.PROTECT)

    content_panels = [*Page.content_panels, "standfirst", "body", "author"]  # noqa: RUF012  # Wagtail requires a list
    api_fields = ("standfirst", "body")

    def similarity(self, other):
        return difflib.SequenceMatcher(None, self.title, other.title).ratio()

    def related_articles(self):
        recent = Article.objects.live().order_by("-id")[:20]
        return sorted(recent, key=self.similarity)[-3:]
