"""The settings of I Hate Money."""

SQLALCHEMY_DATABASE_URI = "postgresql+psycopg2://app:app@127.0.0.1:5432/app"
SQLALCHEMY_ENGINE_OPTIONS = {"pool_pre_ping": True}
SECRET_KEY = "laboratory"
MAIL_SUPPRESS_SEND = True
# The load generator has no cookies, and sends the password with every request.
WTF_CSRF_ENABLED = False
PASSWORD_HASH_METHOD = "pbkdf2:sha256:1000"
