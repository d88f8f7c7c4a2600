"""The paths of Eureka's API that change something.

A request passes through these modules:

    endpoints     the handlers
    bodies        parses the JSON or XML
    instances     reads the instance that the client sent
    translation   turns that instance into a registration
    writer        calls the ``Registrar``
"""
