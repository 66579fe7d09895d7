import time

import emails
import shop
from django.db import connection
from django.http import HttpResponse, JsonResponse
from django.urls import path


def item(request, item_id):
    return JsonResponse(shop.get_item(connection, item_id))


def orders(request):
    return JsonResponse(shop.list_orders(connection))


def health(request):
    return HttpResponse("ok")


def pay(request):
    return JsonResponse(shop.pay(request.GET["order"]))


def report(request):
    return JsonResponse(shop.get_report())


def rates(request):
    return JsonResponse(shop.get_rates())


def slow(request):
    time.sleep(1)  # outlasts the client, which disconnects after 0.1 s
    return HttpResponse("done")


def send_email(request):
    emails.publish(request.GET["number"])
    return HttpResponse(status=202)


urlpatterns = [
    path("items/<int:item_id>", item),
    path("orders", orders),
    path("health", health),
    path("pay", pay),
    path("report", report),
    path("rates", rates),
    path("slow", slow),
    path("emails", send_email),
]
