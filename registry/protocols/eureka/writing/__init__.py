"""The paths of Eureka's API that change something.

endpoints -> bodies (JSON or XML) -> instances (what the client said)
    |
    +-> writer -> Registrar
          |
        translation (the registration that it becomes)
"""
