"""The WSGI entry point."""

import logging

from babel import Locale
from club import blueprint
from ihatemoney.currency_convertor import CurrencyConverter
from ihatemoney.run import create_app

# By default, exchange rates come from a public service.
CurrencyConverter.get_rates = lambda self: {self.no_currency: 1.0}

handlers = list(logging.root.handlers)
application = create_app("settings")
application.register_blueprint(blueprint)

# The migrations, which run at every start, replace the logging configuration.
application.logger.disabled = False
for handler in handlers:
    logging.root.addHandler(handler)

# Otherwise, the first requests after a harmless release take seconds.
for name in application.jinja_env.list_templates(["html"]):
    application.jinja_env.get_template(name)
for language in application.config["SUPPORTED_LANGUAGES"]:
    Locale.parse(language).get_display_name()
