"""The description of this API: `GET /openapi.json`, and `GET /docs` as a page.

operations (a literal table) -> document -> page
 |- bodies and options: the tables that also check them (`registry/fields.py`)
 |- answers; problems: errors; `../rules.py`: the needed tokens
"""
