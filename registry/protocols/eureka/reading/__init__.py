"""The reads of Eureka's API.

The data flows from the catalog through these modules:

    mirror      keeps a Eureka entry for each instance
    lists       chooses the entries of a response, and their order
    documents   renders them as JSON or XML
    answers     caches the rendered responses
"""
