"""The description of this API: `GET /openapi.json`, and `GET /docs` as a page.

operations (a literal table) -> document -> page
 |- parameters, bodies, answers: with the bounds that the parsers use
 |- problems: errors; access/rules: the needed tokens
"""
