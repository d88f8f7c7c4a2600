"""Describes endpoints as an OpenAPI document, and renders that document as HTML."""
