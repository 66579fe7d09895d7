"""The WSGI entry point."""

import logging

from pyramid.paster import get_app

logging.basicConfig(level=logging.INFO)
application = get_app("kinto.ini")
