import logging

import requests
import shop
from django.http import HttpResponse
from django.utils.deprecation import MiddlewareMixin

logger = logging.getLogger(__name__)


class ErrorMiddleware(MiddlewareMixin):
    def process_exception(self, request, error):
        if isinstance(error, shop.ReportError):
            logger.error("%s", error, exc_info=error)
            return HttpResponse(status=503)
        if isinstance(error, requests.Timeout):
            return HttpResponse(status=504)
        return None
