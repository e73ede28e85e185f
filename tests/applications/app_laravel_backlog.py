"""Laravel's queue with a backlog of jobs of 1 KB.

Before each pop, one script moves all due jobs to the queue, and another all expired reservations. Each also
pushes one item per job to a second list. `clear` deletes all four keys.
"""

import json
import urllib.parse
from pathlib import Path

import backlogs
import harness
from backlogs import JOBS, client

QUEUE = "queues:default"
LONG_AGO = 1
ADDRESS = urllib.parse.urlsplit(harness.url(0))
SETUP = f"""<?php
require "Illuminate/autoload.php";
$server = ["host" => "127.0.0.1", "port" => {ADDRESS.port}, "database" => {ADDRESS.path[1:]}];
$container = new Illuminate\\Container\\Container;
$redis = new Illuminate\\Redis\\RedisManager($container, "phpredis", ["default" => $server]);
$queue = new Illuminate\\Queue\\RedisQueue($redis);
$queue->setContainer($container);
"""
# The library ignores the error of a script.
REPORT = """
$error = $redis->client()->getLastError();
echo $error;
exit($error ? 1 : 0);
"""


def php(statement: str) -> None:
    Path("app.php").write_text(SETUP + statement + REPORT)
    with harness.program("php", "app.php") as process:
        assert process.wait(backlogs.WITHIN_S) == 0


def has_length(length: int) -> bool:
    return client.llen(QUEUE) == client.llen(f"{QUEUE}:notify") == length


def migrate(what: str, source: str, model: dict[str, object]) -> None:
    jobs = (json.dumps(model | {"id": f"{source}-{job}"}) for job in range(JOBS))
    backlogs.fill_sorted_set(f"{QUEUE}:{source}", jobs, LONG_AGO)
    length = client.llen(QUEUE) + JOBS - 1
    backlogs.step(what, lambda: php("$queue->pop()->delete();"), lambda: has_length(length))


def check() -> None:
    php('$queue->push("Newsletter", ["text" => bin2hex(random_bytes(400))]);')
    model = json.loads(client.lindex(QUEUE, 0))
    migrate("due jobs", "delayed", model)
    migrate("expired reservations", "reserved", model)
    backlogs.step("clear", lambda: php('$queue->clear("default");'), lambda: not client.exists(QUEUE))
