"""Patterns of the tokens that start with a prefix of their issuer.

Identifiers such as ``hf_hub_download`` have the same prefixes, so the rest must have the length
and the alphabet of a token. A failed match reads a limited number of characters.
"""

import re
from typing import Final

_ALPHANUMERIC: Final = "[A-Za-z0-9]"
_URL_SAFE: Final = r"[\w-]"
_BASE64: Final = r"[\w+/=-]"
_DOTTED: Final = r"(?:[\w-]|\.(?=[\w…-]))"

_WORDS: Final = r"(?:[A-Z]?[a-z]{2,32}+|[_./-]){1,32}+(?![\w+])"
"""An identifier in camel case. About 1 in 40,000 random strings of 34 letters looks like one."""

_START: Final = r"(?:(?<![A-Za-z0-9])|(?<=%[0-9A-Fa-f]{2})|(?<=\\[nrt]))"
"""The start of a word, also after an escaped character."""


def _truncated(alphabet: str) -> str:
    """Return the pattern of a token's start, if it is not like a lower-case identifier."""
    return rf"(?=[a-z]{{0,64}}+[0-9]|{alphabet}{{0,64}}?[A-Z]){alphabet}{{1,64}}+(?=…)"


def _random(alphabet: str, min_chars: int) -> str:
    """Return the pattern of a random string with letters of both cases."""
    has_both_cases = rf"(?={alphabet}{{0,64}}?[A-Z])(?={alphabet}{{0,64}}?[a-z])"
    complete = rf"{has_both_cases}(?!{_WORDS}){alphabet}{{{min_chars},}}+[\w-]*+"
    return f"{complete}|{_truncated(alphabet)}"


def _hexadecimal(min_chars: int) -> str:
    return rf"[0-9a-fA-F]{{{min_chars}}}[\w-]*+|{_truncated('[0-9a-fA-F]')}"


_FORMATS: Final = (
    # ZeroState's access tokens
    ("zs_", _random(_URL_SAFE, 43)),
    # ntfy
    ("tk_", rf"[a-z0-9]{{29}}(?![A-Za-z0-9])|{_truncated('[a-z0-9]')}"),
    # Slack's apps and workflows
    ("xapp- xwfp-", r"[0-9]{1,16}+-(?:[\w-]{24,}+|[\w-]++(?=…))"),
    # Hugging Face, Groq, xAI, Perplexity, Replicate, npm, Linear, Notion, Grafana
    (
        "hf_ api_org_ gsk_ xai- pplx- r8_ npm_ lin_api_ ntn_ glsa_",
        _random(_ALPHANUMERIC, 32),
    ),
    # GitLab, other than its personal tokens
    ("gldt- glrt- glft- glcbt- gloas- glsoat- glagent-", _random(_DOTTED, 20)),
    # Google's OAuth clients, Docker Hub, Supabase, Tailscale, Square
    ("GOCSPX- dckr_pat_ dckr_oat_ sb_secret_ tskey- sq0atp-", _random(_URL_SAFE, 22)),
    # PyPI, Heroku, OpenShift, PlanetScale
    ("pypi- HRKU- sha256~ pscale_pw_ pscale_tkn_", _random(_URL_SAFE, 32)),
    # Stripe's webhooks, Grafana Cloud, Sentry's organisations
    ("whsec_ glc_ sntrys_", _random(_BASE64, 32)),
    # SendGrid
    ("SG.", _random(_DOTTED, 60)),
    # Vault's service tokens
    ("hvs.", r"CAES(?:[\w-]{20,}+|[\w-]++(?=…))"),
    # Google's access tokens and Vault's batch tokens. They have well over 100 characters,
    # so the lookahead costs few matches, and spares `find_mark` a search for their prefixes.
    ("ya29. hvb.", rf"(?=[\w.]{{0,512}}?[-_IJ])(?:{_random(_DOTTED, 60)})"),
    # Stripe's CLI, Shopify, DigitalOcean
    ("whsec_ shpat_ shpca_ shppa_ shpss_ dop_v1_ doo_v1_ dor_v1_", _hexadecimal(32)),
    # Brevo, Sentry's users, RubyGems, Pulumi, Supabase, GitLab's triggers
    ("xkeysib- sntryu_ rubygems_ pul- sbp_ glptt-", _hexadecimal(40)),
    # Postman
    ("PMAK-", _hexadecimal(24)),
)
"""The prefixes, and the pattern of what follows them."""

PREFIXES: Final = tuple(
    prefix for prefixes, _ in _FORMATS for prefix in prefixes.split()
)

_OTHER_FORMATS: Final = (
    r"zsinvite1(?:[\w-]{20,}+|[\w-]++(?=…))",  # ZeroState's invites
    r"(?<=[0-9]{8}:)AA(?:[\w-]{32,}+|[\w-]++(?=…))",  # Telegram, after the bot's id
    r"[\w.~-]{3}[0-9]Q~(?:[\w.~-]{31,34}+(?![\w~-])|[\w.~-]{1,34}+(?=…))",  # Entra ID
)
"""Tokens without a prefix that ends in punctuation."""

_ALTERNATIVES: Final = (
    *(
        f"(?:{'|'.join(map(re.escape, prefixes.split()))})(?:{rest})"
        for prefixes, rest in _FORMATS
    ),
    *_OTHER_FORMATS,
)

PREFIXED_TOKEN: Final = f"{_START}(?:{'|'.join(_ALTERNATIVES)})"
