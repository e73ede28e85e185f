"""The cluster's DNS server, for the names POD.SERVICE.NAMESPACE.svc.cluster.local. It forwards nothing.

Like CoreDNS in its usual configuration, it lists only a Service's ready endpoints, and caches every answer.
A name therefore outlives its pod's address, and a new pod's name is missing for a while.
"""

import re
import socket
import struct
import time

import layout
from control_plane import NAMESPACE, Api

CACHE_S = 30
POD_NAME = re.compile(rf"([a-z0-9-]+)\.([a-z0-9-]+)\.{NAMESPACE}\.svc\.cluster\.local")

# The formats and codes of RFC 1035, section 4.1.
MESSAGE_BYTES_MAX = 512
HEADER = struct.Struct("!6H")
QUESTION_END = struct.Struct("!2H")
RECORD = struct.Struct("!3HIH4s")
AUTHORITATIVE_RESPONSE = 0x8400
NO_SUCH_NAME = 3
TYPE_A = 1
CLASS_INTERNET = 1
POINTER_TO_QUESTION = 0xC000 | HEADER.size


class Resolver:
    def __init__(self, api: Api) -> None:
        self.api = api
        # Each name's address, if any, and the time until which that answer is repeated.
        self.cache: dict[str, tuple[str | None, float]] = {}

    def address(self, name: str) -> str | None:
        address, valid_until = self.cache.get(name, (None, 0.0))
        if time.monotonic() >= valid_until and (match := POD_NAME.fullmatch(name)):
            pod, service = match.groups()
            address = self.api.endpoints(service).get(pod)
            self.cache[name] = (address, time.monotonic() + CACHE_S)
        return address

    def respond(self, query: bytes) -> bytes:
        labels = []
        offset = HEADER.size
        while length := query[offset]:
            labels.append(query[offset + 1 : offset + 1 + length].decode())
            offset += 1 + length
        kind, _ = QUESTION_END.unpack_from(query, offset + 1)
        question = query[HEADER.size : offset + 1 + QUESTION_END.size]
        address = self.address(".".join(labels).lower())
        records = []
        if address and kind == TYPE_A:
            data = socket.inet_aton(address)
            records.append(RECORD.pack(POINTER_TO_QUESTION, TYPE_A, CLASS_INTERNET, CACHE_S, len(data), data))
        flags = AUTHORITATIVE_RESPONSE | (0 if address else NO_SUCH_NAME)
        header = HEADER.pack(HEADER.unpack_from(query)[0], flags, 1, len(records), 0, 0)
        return b"".join([header, question, *records])


def serve(api: Api) -> None:
    resolver = Resolver(api)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind((layout.DNS_ADDRESS, 53))
        while True:
            query, client = server.recvfrom(MESSAGE_BYTES_MAX)
            try:
                server.sendto(resolver.respond(query), client)
            except OSError as error:
                print(f"a DNS query of {client} stays unanswered: {error}", flush=True)
