"""nginx with nchan: two web servers at different nodes share their channels."""

import contextlib
import http.client
import json
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from show import show, until

SETTINGS = """
load_module /usr/lib/nginx/modules/ngx_nchan_module.so;
daemon off;
pid nginx.pid;
error_log stderr;
events {}
http {
  access_log off;
  client_body_temp_path body;
  upstream store { nchan_redis_server URL; }
  server {
    listen 127.0.0.1:PORT;
    location = /pub { nchan_publisher; nchan_channel_id $arg_id; nchan_redis_pass store; }
    location = /sub { nchan_subscriber; nchan_channel_id $arg_id; nchan_redis_pass store; }
  }
}
"""


def send(port: int, method: str, path: str, body: str | None = None, timeout: float = 30, **headers: str) -> http.client.HTTPResponse:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)
    connection.request(method, path, body, {name.replace("_", "-"): value for name, value in headers.items()})
    return connection.getresponse()


def is_ready(port: int) -> bool:
    """nchan may never answer a request that comes while it connects to its store."""
    with contextlib.suppress(ConnectionError, TimeoutError):
        return send(port, "POST", "/pub?id=probe", "probe", timeout=2).status in (201, 202)
    return False


@contextlib.contextmanager
def nginx(url: str) -> Iterator[int]:
    """Runs a web server, and yields its port."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "nginx.conf").write_text(SETTINGS.replace("URL", url).replace("PORT", str(port)))
        with subprocess.Popen(["/usr/sbin/nginx", "-p", folder, "-c", "nginx.conf", "-e", "stderr"]) as server:
            try:
                until(lambda: is_ready(port))
                yield port
            finally:
                server.terminate()


def publish(channel: str, message: str) -> object:
    return json.load(send(one, "POST", f"/pub?id={channel}", message, Accept="text/json"))["messages"]


def long_poll() -> object:
    first = send(other, "GET", "/sub?id=news")
    second = send(other, "GET", "/sub?id=news", If_Modified_Since=first.headers["Last-Modified"], If_None_Match=first.headers["Etag"])
    return [first.read(), second.read()]


def event_source() -> object:
    events = send(other, "GET", "/sub?id=live", Accept="text/event-stream")
    messages = []
    for number in range(3):
        publish("live", f"goal {number}")
        messages.append(next(line for line in events if line.startswith(b"data:")))
    return messages


def count_subscribers() -> object:
    with send(other, "GET", "/sub?id=watched", Accept="text/event-stream"):
        publish("watched", "hello")
        return until(lambda: json.load(send(one, "GET", "/pub?id=watched", Accept="text/json"))["subscribers"])


package = subprocess.check_output(["dpkg-query", "--show", "--showformat=${source:Upstream-Version}", "libnginx-mod-nchan"], text=True)
print("nginx with nchan", package.partition("+")[0], flush=True)
with nginx(sys.argv[1]) as one, nginx(sys.argv[2]) as other:
    show("publish", lambda: [publish("news", "first"), publish("news", "second")])
    show("long polling", long_poll)
    show("server-sent events", event_source)
    show("count subscribers", count_subscribers)
    show("delete a channel", lambda: [send(one, "DELETE", "/pub?id=news").status, send(one, "GET", "/pub?id=news").status])
