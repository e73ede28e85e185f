"""python-socketio: a process at one node emits to the clients of a server at another."""

import socketserver
import threading
from wsgiref import simple_server

import redis
import socketio

import harness


class Server(socketserver.ThreadingMixIn, simple_server.WSGIServer):
    daemon_threads = True


class QuietHandler(simple_server.WSGIRequestHandler):
    def log_message(self, *_):
        pass


def check():
    sio = socketio.Server(async_mode="threading", client_manager=socketio.RedisManager(harness.url(1)))
    server = simple_server.make_server("127.0.0.1", 0, socketio.WSGIApp(sio), Server, QuietHandler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    emitter = socketio.RedisManager(harness.url(0), write_only=True)
    with socketio.SimpleClient() as client:
        client.connect(f"http://127.0.0.1:{server.server_port}", transports=["polling"])
        harness.wait_for("the server has subscribed", redis.from_url(harness.url(1)).pubsub_channels)
        for number in range(50):
            emitter.emit("news", number)
            assert client.receive(harness.WITHIN_S) == ["news", number]
