"""Wagtail, a Django content management system, with its database task worker."""

from benchmarks.accuracy.real_applications.application import Application, Edit, Route

CSRF_TOKEN = "laboratory" * 3 + "00"
ARTICLE_FORM = (
    "title=The+$word+report+$id&slug=article-$id&standfirst=$unique&body=$word&author=$id"
    "&action-publish=1"
)

# The id of article N is 10N; see site/populate.py.
ROUTES = (
    Route(8, "/"),
    Route(22, "/article-$id/"),
    Route(6, "/search/?q=$word"),
    Route(0.5, "/sitemap.xml"),
    Route(4, "/api/v2/pages/?type=magazine.Article&fields=standfirst"),
    Route(4, "/api/v2/pages/10$id/"),
    Route(1, "/api/v2/pages/find/?html_path=/article-$id/", status=302),
    Route(1, "/api/v2/documents/"),
    Route(1, "/api/v2/documents/$id/"),
    Route(1, "/api/v2/images/"),
    Route(3, "/documents/$id/notes-$id.txt"),
    Route(2, "/old-$id/", status=301),
    Route(3, "/$word-$id/", status=404),
    Route(1, "/favicon.ico", status=404),
    Route(1, "/api/v2/pages/9000$id/", status=404),
    Route(2, "/admin/"),
    Route(1, "/admin/pages/3/"),
    Route(2, "/admin/pages/10$id/edit/"),
    Route(6, "/admin/pages/10$id/edit/", "POST", ARTICLE_FORM, 302),
    Route(1, "/admin/pages/10$id/history/"),
    Route(1, "/admin/pages/10$id/view_draft/"),
    Route(1, "/admin/pages/search/?q=$word"),
    Route(1, "/admin/api/main/pages/10$id/"),
    Route(1, "/admin/documents/"),
    Route(1, "/admin/documents/edit/$id/"),
    Route(1, "/admin/images/"),
    Route(1, "/admin/redirects/"),
    Route(2, "/admin/redirects/add/", "POST", "old_path=/$unique&redirect_page=3", 302),
    Route(1, "/admin/snippets/magazine/author/"),
    Route(1, "/admin/snippets/magazine/author/edit/$id/"),
    Route(5, "/admin/snippets/magazine/author/edit/$id/", "POST", "name=$word", 302),
    Route(0.5, "/admin/users/"),
    Route(0.5, "/admin/groups/"),
    Route(0.5, "/admin/reports/locked/"),
    Route(0.5, "/admin/reports/site-history/"),
    Route(0.5, "/admin/reports/aging-pages/"),
)

APPLICATION = Application(
    name="wagtail",
    setup_commands=(
        "python -m django makemigrations magazine -v 0",
        "python -m django migrate -v 0",
        "python -m django shell -v 0 -c 'import populate'",
    ),
    web_command="gunicorn --bind 127.0.0.1:$port --threads 6 --timeout 300"
    " --keep-alive 120 django.core.wsgi:get_wsgi_application()",
    worker_command="python -m django db_worker --interval 3",
    queue_age_query="SELECT coalesce(extract(epoch FROM now() - min(enqueued_at)), 0)"
    " FROM django_tasks_database_dbtaskresult WHERE started_at IS NULL",
    variables={"DJANGO_SETTINGS_MODULE": "settings"},
    health_path="/admin/login/",
    headers={
        "Cookie": f"sessionid=laboratory; csrftoken={CSRF_TOKEN}",
        "X-CSRFToken": CSRF_TOKEN,
    },
    routes=ROUTES,
    faults=(
        "table_lock",
        "read_only_database",
        "missing_column",
        "wrong_password",
        "delayed_database",
        "stopped_cache",
        "greedy_client",
        "stopped_worker",
        "killed_process",
        "slow_release",
    ),
    busy_table="magazine_author",
    column=("magazine_article", "standfirst"),
    expensive_route=Route(0, "/admin/reports/aging-pages/?export=xlsx"),
    expensive_route_pattern="aging-pages",
    slow_edit=Edit(
        "magazine/models.py",
        "difflib.SequenceMatcher(None, self.title, other.title)",
        "difflib.SequenceMatcher(None, self.title * 9, other.body, autojunk=False)",
        r"similarity|related_articles|models\.py",
        "compares entire articles to find related ones",
    ),
)
