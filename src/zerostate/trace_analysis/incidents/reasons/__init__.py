"""Why requests were affected. Each module is one source of evidence; `sources` lists them."""
