"""Wagtail's routes, and a search page."""

from django.shortcuts import render
from django.urls import include, path
from magazine.models import Article
from wagtail.api.v2.router import WagtailAPIRouter
from wagtail.api.v2.views import PagesAPIViewSet
from wagtail.contrib.sitemaps.views import sitemap
from wagtail.documents.api.v2.views import DocumentsAPIViewSet
from wagtail.images.api.v2.views import ImagesAPIViewSet


def search(request):
    articles = Article.objects.live().search(request.GET["q"])[:10]
    return render(request, "magazine/front_page.html", {"articles": articles})


api = WagtailAPIRouter("wagtailapi")
api.register_endpoint("pages", PagesAPIViewSet)
api.register_endpoint("documents", DocumentsAPIViewSet)
api.register_endpoint("images", ImagesAPIViewSet)

urlpatterns = [
    path("admin/", include("wagtail.admin.urls")),
    path("api/v2/", api.urls),
    path("documents/", include("wagtail.documents.urls")),
    path("search/", search),
    path("sitemap.xml", sitemap),
    path("", include("wagtail.urls")),
]
