"""Reads the body of a registration, whatever its content type says. No I/O.

XML is read into the form that Eureka gives it in JSON:
``<port enabled="true">80</port>`` becomes ``{"@enabled": "true", "$": "80"}``.
"""

import json
import re
import zlib
from codecs import BOM_UTF8
from contextlib import suppress
from typing import NoReturn
from xml.parsers import expat

from registry.errors import EncodedBody, InvalidJson, MalformedRequest
from registry.http.problems import MAX_BODY_BYTES, body_too_large
from registry.http.reading.json_body import Fields, json_object
from registry.http.warnings import Warn, ignore

# Limits the size of an XML body. An instance with the largest metadata that we accept
# has about 150 elements.
MAX_XML_ELEMENTS = 1_000
MAX_XML_DEPTH = 8

_GZIP = 16 + zlib.MAX_WBITS
# Detects an XML body, which may begin with a UTF-8 or UTF-16 byte order mark.
_XML = re.compile(rb"[\xef\xbb\xbf\xfe\xff\x00\s]*<")
# Matches the escapes in element names. Java's clients write XML with XStream, which
# escapes some characters this way.
_ESCAPE = re.compile(r"__|_-|_\.(?!d[89a-f])[0-9a-f]{4}")
_ESCAPED = {"__": "_", "_-": "$"}


def unpacked(body: bytes, encoding: str) -> bytes:
    """Undo a Content-Encoding. Raises EncodedBody, MalformedRequest or BodyTooLarge."""
    if encoding.strip().lower() not in ("gzip", "x-gzip"):
        raise EncodedBody("send the body with gzip, or without Content-Encoding")
    stream = zlib.decompressobj(_GZIP)
    try:
        plain = stream.decompress(body, MAX_BODY_BYTES + 1)
    except zlib.error as error:
        raise MalformedRequest("the body is not valid gzip") from error
    if len(plain) > MAX_BODY_BYTES:
        raise body_too_large()
    if not stream.eof:
        raise MalformedRequest("the body's gzip data is truncated")
    return plain


def document_of(body: bytes, warn: Warn = ignore) -> Fields:
    """Parse JSON or XML. Raises InvalidJson or MalformedRequest."""
    if _XML.match(body):
        return _XmlReader().read(body)
    try:
        return json_object(body)
    except InvalidJson:
        # Like Eureka's server, ignore any text after the end of the JSON object.
        with suppress(ValueError, RecursionError, InvalidJson):
            text = body.decode().lstrip()
            _, end = json.JSONDecoder().raw_decode(text)
            document = json_object(text[:end].encode())
            warn("the text after the JSON object is ignored")
            return document
        raise


class _XmlReader:
    """Reads one body. It refuses a DTD, so no entity can be expanded or fetched."""

    def __init__(self) -> None:
        # A stack with the fields and text chunks of the document and of each open
        # element.
        self._open: list[tuple[Fields, list[str]]] = [({}, [])]
        self._elements = 0

    def read(self, body: bytes) -> Fields:
        parser = expat.ParserCreate()
        parser.buffer_text = True
        parser.StartDoctypeDeclHandler = _refuse_doctype
        parser.StartElementHandler = self._start
        parser.CharacterDataHandler = self._text
        parser.EndElementHandler = self._end
        try:
            # Strip leading whitespace: scripts often send a line break before `<?xml`.
            parser.Parse(body.removeprefix(BOM_UTF8).lstrip(), True)
        except expat.ExpatError as error:
            raise MalformedRequest(f"the body is not valid XML: {error}") from error
        except (LookupError, ValueError) as error:
            cause = "the encoding that the XML declares is not supported: use UTF-8"
            raise MalformedRequest(cause) from error
        # Ignore the root's name, because XStream also accepts a Java class name there.
        (root,) = self._open[0][0].values()
        return {"instance": root}

    def _start(self, _name: str, attributes: dict[str, str]) -> None:
        self._elements += 1
        if self._elements > MAX_XML_ELEMENTS or len(self._open) > MAX_XML_DEPTH:
            raise MalformedRequest(
                f"the XML may have at most {MAX_XML_ELEMENTS} elements, in"
                f" {MAX_XML_DEPTH} levels"
            )
        fields: Fields = {
            f"@{name}": value
            for name, value in attributes.items()
            if name in ("class", "enabled")
        }
        self._open.append((fields, []))

    def _text(self, piece: str) -> None:
        self._open[-1][1].append(piece)

    def _end(self, name: str) -> None:
        fields, pieces = self._open.pop()
        text = "".join(pieces)
        if text.strip():
            fields.pop("@class", None)  # The class of a text element is irrelevant.
        if fields and text.strip():
            fields["$"] = text
        self._open[-1][0][_ESCAPE.sub(_unescaped, name)] = fields or text


def _unescaped(found: re.Match[str]) -> str:
    return _ESCAPED.get(found[0]) or chr(int(found[0].removeprefix("_."), 16))


def _refuse_doctype(*_declared: object) -> NoReturn:
    raise MalformedRequest("the XML may have no DOCTYPE")
