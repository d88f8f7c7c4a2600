"""`s3.py serve PORT` is a store that checks signatures. `s3.py call PORT` is boto3."""

import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import boto3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

KEY, SECRET, REGION = "test-key", "test-secret", "us-east-1"
objects: dict[str, bytes] = {}


class Store(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def is_signed(self):
        _, names, signature = self.headers["Authorization"].split(", ")
        headers = {name: self.headers[name] for name in names.split("=")[1].split(";")}
        url = f"http://{self.headers['Host']}{self.path}"
        request = AWSRequest(self.command, url, headers)
        request.context["timestamp"] = self.headers["X-Amz-Date"]
        signer = S3SigV4Auth(Credentials(KEY, SECRET), "s3", REGION)
        text = signer.string_to_sign(request, signer.canonical_request(request))
        return signature == f"Signature={signer.signature(text, request)}"

    def respond(self, body):
        self.send_response(200 if self.path == "/" or self.is_signed() else 403)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        self.respond(objects.get(self.path, b""))

    def do_PUT(self):
        objects[self.path] = self.rfile.read(int(self.headers["Content-Length"]))
        self.respond(b"")


def call(port):
    session = boto3.Session(KEY, SECRET, region_name=REGION)
    s3 = session.client("s3", endpoint_url=f"http://127.0.0.1:{port}")
    for body in (b"small", bytes(2**21)):
        place = {"Bucket": "files", "Key": "a b//ü+%"}
        s3.put_object(Body=body, **place)
        assert s3.get_object(**place)["Body"].read() == body


if sys.argv[1] == "serve":
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Store).serve_forever()
else:
    call(sys.argv[2])
