"""Fake secrets for every built-in pattern, split up to avoid triggering secret scanners.

Each sample is a pair of a string and the substring that must be redacted.
"""

DIGITS = "0123456789"
BODY = "aB3" + DIGITS * 4
UPPER = "Q7" + DIGITS * 2


def pem(kind):
    """Return a PEM private key of type `kind`."""
    armour = f"{kind}PRIVATE KEY-----"
    return f"-----BEGIN {armour}\nMIIE{BODY}\n-----END {armour}"


SECRETS = {
    "private_key": [
        (pem(kind), BODY) for kind in ("", "RSA ", "EC ", "OPENSSH ", "ENCRYPTED ")
    ]
    + [(f"-----BEGIN PRIVATE KEY-----\\nMIIE{BODY}", BODY)],
    "header": [
        (f"Authorization: Digest username=bob, response={BODY}", BODY),
        (f"authorization={BODY}", BODY),
        (f'{{"Authorization": "Custom {BODY}"}}', BODY),
        (f'\\"authorization\\": \\"Custom {BODY}\\"', BODY),
        (f"Proxy-Authorization:{BODY}", BODY),
        (f"Cookie: a=b; session={BODY}; c=d", BODY),
        (f"Set-Cookie: session={BODY}; HttpOnly", BODY),
    ],
    "jwt": [
        ("eyJ" + f"hbGciOiJI.eyJzdWIiOiIx.{BODY}", BODY),
        ("eyJ" + f"hbGciOiJI.{BODY}", BODY),
    ],
    "aws_key": [("AKIA" + UPPER, UPPER), ("ASIA" + UPPER, UPPER)],
    "github_token": [
        *(("gh" + f"{letter}_{BODY}", BODY) for letter in "pousr"),
        ("github" + f"_pat_{BODY}_{BODY}", BODY),
    ],
    "service_token": [
        ("glpat" + f"-{BODY}", BODY),
        ("xox" + f"b-{BODY}", BODY),
        ("sk" + f"_live_{BODY}", BODY),
        ("rk" + f"_test_{BODY}", BODY),
        ("AIza" + BODY, BODY),
        (" sk" + f"-proj-{BODY}", BODY),
    ],
    "bearer": [
        (f"Bearer {BODY}", BODY),
        (f"bearer  {BODY}==", BODY),
        (f"BEARER%20{BODY}", BODY),
        ("Bearer " + "abcdefghij" * 3, "abcdefghij" * 3),
    ],
    "basic": [
        ("Basic dXNlcjpwYXNzd29yZDEyMw==", "cGFzc3dvcmQ"),
        ("basic OnB3MTIzNA", "OnB3MTIzNA"),
    ],
    "assignment": [
        (f"{name}{operator}{BODY}", BODY)
        for name in (
            *("password", "Passwd", "PASSPHRASE", "pwd", "DB_PASSWORD", "password2"),
            *("api_key", "apikey", "X-Api-Key", "apiKey", "aws_secret_access_key"),
            *("client_secret", "secretKey", "private_key", "credential", "mnemonic"),
            *("seed phrase".replace(" ", "_"), "AccountKey", "secret"),
        )
        for operator in ("=", ": ", " = ", "%3D", '": "', "': '", '\\": \\"', '="')
    ]
    + [
        (f'form {{"user[password]": "{BODY}"}}', BODY),
        (f"/login?user[password]={BODY}&next=1", BODY),
        (f"/login?data%5Bapi_key%5D={BODY}", BODY),
    ],
    "token": [
        (f"/cart;jsessionid={BODY}", BODY),
        (f"/sso?SAMLResponse={BODY}", BODY),
        *(
            (f"{name}{operator}{BODY}", BODY)
            for name in ("token", "access_token", "id-token", "Token", "refreshToken")
            for operator in ("=", " = ", "%3D", '": "', "': '", '="')
        ),
        (f"https://host/blob?sv=1&sig={BODY}&se=2", BODY),
        (f"https://host/?X-Amz-Signature={BODY}", BODY),
        (f"/data.json?auth={BODY}", BODY),
        (f"/maps?key={BODY}", BODY),
        (f"key={BODY}&zoom=2", BODY),
        (f"/translate?subscription-key={BODY}", BODY),
        (f"session_key={BODY}", BODY),
    ],
    "sql_password": [
        (f"ALTER USER shop WITH ENCRYPTED PASSWORD '{BODY}'", BODY),
        (f"CREATE ROLE shop LOGIN PASSWORD\n  E'it''s {BODY}'", BODY),
        (f"CREATE USER 'shop'@'%' IDENTIFIED BY '{BODY}'", BODY),
        (f"ALTER USER shop IDENTIFIED WITH sha256_password BY '{BODY}'", BODY),
        (f"CREATE USER shop IDENTIFIED BY {BODY}", BODY),
        (f"CREATE ROLE IF NOT EXISTS clerk IDENTIFIED BY {BODY}", BODY),
        (f"GRANT CONNECT TO shop IDENTIFIED BY {BODY}", BODY),
        (f"CREATE DATABASE LINK a CONNECT TO shop IDENTIFIED BY {BODY}", BODY),
        (f"SET PASSWORD FOR 'shop'@'db' = '{BODY}'", BODY),
    ],
    "inserted_value": [
        (f"INSERT INTO users (name, password) VALUES ('ann', '{BODY}')", BODY),
        (f"insert into t(`api_key`, n) values ('x', f(1, 2)), ('{BODY}', 3)", BODY),
    ],
    "program_option": [
        (f"curl -u ann:{BODY} https://shop.example", BODY),
        (f"curl -sS \\\n  --user 'ann:{BODY}' https://shop.example", BODY),
        (f"/usr/bin/mysql -h db -p{BODY} shop", BODY),
        (f"Command '['redis-cli', '-a', '{BODY}']' failed", BODY),
        (f"docker login -u ann -p {BODY}", BODY),
    ],
    "named_item": [
        (f"headers [('Authorization', 'Token {BODY}')]", BODY),
        (f"[(b'host', b'shop'), (b'x-api-key', b'{BODY}')]", BODY),
        (f'raw ["Host","shop","Cookie","id={BODY}","Accept","*/*"]', BODY),
    ],
    "xml_element": [
        (f"<password>{BODY}</password>", BODY),
        (f'<wsse:Password Type="text">{BODY}</wsse:Password>', BODY),
        (f"<ApiKey><![CDATA[{BODY}]]></ApiKey>", BODY),
    ],
    "truncated_token": [(" AIza" + f"{DIGITS}…", DIGITS)],
    "labelled_token": [(f"X-Auth-Token: {BODY}", BODY)],
    "invalid_header": [("value b'Basic YTpi'", "YTpi")],
    "chat_token": [
        (f"/bot123456:{BODY}/getMe", BODY),
        (f"/services/T01/B01/{BODY}", BODY),
        (f"/api/webhooks/{10**17}/{BODY}", BODY),
        (f"/triggers/T01/{DIGITS}/{BODY}", BODY),
    ],
    "quoted_argument": [
        (f"['db', '--password', '{BODY}']", BODY),
        (f'db --api-key "a {BODY}"', BODY),
    ],
    "argument": [(f"db --auth-token {BODY}", BODY)],
    "url_password": [
        (f"postgresql://user:{BODY}@host:5432/db", BODY),
        (f"redis://:{BODY}@host", BODY),
        (f"amqp://user:{BODY}@x@host/", BODY),
    ],
    "database_password": [
        (f"user:{BODY}@tcp(host)/db", BODY),
        (f"user/{BODY}@//host/db", BODY),
    ],
    "prefixed_token": [
        ("zs" + f"_{BODY}", BODY),
        ("zsinvite" + f"1{BODY}", BODY),
        ("SG" + f".{BODY}.{BODY}", BODY),
    ],
}

HARMLESS = [
    "[credentials]: loaded from the environment",
    "",
    "task_request",
    "12D3KooWGC6TvWhfapngX6wvJHMYvKpDMXPb3ZnCZ6dMoaMtimQ5",
    "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08",
    "/ip4/127.0.0.1/tcp/4001",
    "https://host:8080/path?page=2&sort=name#top",
    "SELECT id, name FROM users WHERE key = 7",
    "the bearer of this letter; Bearer authentication failed; bearer tokens",
    "Basic information, basic structure, Basic auth",
    "Access denied for user 'shop'@'db' (using password: YES)",
    "ALTER USER shop WITH PASSWORD %s; CREATE USER a IDENTIFIED BY RANDOM PASSWORD",
    "the user was identified by the gateway; user ann identified by email",
    "the device has to be identified by name, as 'a' identified by its id was",
    "the order identified by 'A-17' has no secret 'tls-main'",
    'INSERT INTO "users" ("password", "email") VALUES (%s, \'ann@example.org\')',
    'SELECT "password", "address1" FROM users',
    "fields ('password', 'email'), ['password1', 'password2']",
    'allowed ["Authorization", "Content-Type"]',
    "docker run --name mysql -p3306:3306 -u 1000:1000 shop",
    "find /var/lib/mysql -print; curl shop && sort -u a:b",
    "mysql -u root -p shop",
    "usage: login <user> <password>, or <password></password>",
    "JSONDecodeError: unexpected token: } in line 3",
    "KeyError: 'monkey', keys=3, tokens=17, the primary key: id",
    "a risk-assessment-of-the-thing-2, task-4711-abcdefghijklmnopqrstuvwxyz",
    "password reset requested; wrong password; forgot the secret",
    "author: Mary, authority=none, compass: north, passenger: 2, bypass=yes",
    "-----BEGIN CERTIFICATE-----\nMIIE\n-----END CERTIFICATE-----",
    "user@example.org wrote to http://host/a:b@c",
    "design: sign here, signature: none",
    "Größe: 4 İstanbul ẞ \N{KELVIN SIGN} \U0001f512",
    "eyJ is how JSON begins in base64",
]
"""Harmless strings that resemble secrets."""
