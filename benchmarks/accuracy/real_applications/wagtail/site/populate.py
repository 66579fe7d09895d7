"""The magazine's initial content, and the session of its editor."""

import random

from django.contrib.auth.models import User
from django.contrib.sessions.models import Session
from django.core.files.base import ContentFile
from django.core.management import call_command
from django.db import connection
from django.test import Client
from django.utils import timezone
from django_tasks.backends.database.models import DBTaskResult
from magazine.models import Article, Author, FrontPage
from wagtail.contrib.redirects.models import Redirect
from wagtail.documents.models import Document
from wagtail.models import Page, Site

WORDS = ("harbour", "garden", "winter", "copper", "market", "river", "linen", "stone")
ARTICLES = 200

rng = random.Random(0)
front_page = Page.get_first_root_node().add_child(instance=FrontPage(title="Magazine"))
Site.objects.update(root_page=front_page, hostname="127.0.0.1", port=8080)
Site.clear_site_root_paths_cache()

for number in range(1, ARTICLES + 1):
    article = Article(
        title=f"The {rng.choice(WORDS)} report {number}",
        slug=f"article-{number}",
        standfirst=" ".join(rng.choices(WORDS, k=10)),
        body=" ".join(rng.choices(WORDS, k=600)),
        author=Author.objects.create(name=f"Author {number}"),
        last_published_at=timezone.now(),
    )
    with connection.cursor() as cursor:
        cursor.execute(f"SELECT setval('wagtailcore_page_id_seq', 10{number}, false)")
    front_page.add_child(instance=article)
    Redirect.add_redirect(f"/old-{number}", article)
    notes = ContentFile(article.body, f"notes-{number}.txt")
    Document.objects.create(title=f"Notes {number}", file=notes)

# One bulk update is faster than the jobs that the loop has queued.
DBTaskResult.objects.all().delete()
call_command("update_index", verbosity=0)

Client().force_login(User.objects.create_superuser("editor"))
Session.objects.update(session_key="laboratory")
