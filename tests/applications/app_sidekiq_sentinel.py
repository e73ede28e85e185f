"""Sidekiq with Sentinel, when the worker's own node is killed."""

from pathlib import Path

import failover
import harness

JOB = f"""
require "sidekiq"
Redis.silence_deprecations = true
ports = ENV.fetch("NODE_URLS").split.map {{ |url| URI(url).port }}.rotate(ENV.fetch("NODE_NUMBER").to_i)
Sidekiq.redis = {{
  url: "redis://{failover.MASTER}/{failover.database()}",
  sentinels: ports.map {{ |port| {{ host: "127.0.0.1", port: port }} }},
  size: 30,
}}
class Job
  include Sidekiq::Worker
  def perform(job)
    now = Process.clock_gettime(Process::CLOCK_MONOTONIC)
    File.write("first_later_job", "#{{now}}\\n", mode: "a") if job >= {failover.JOBS}
    File.write("completed", "#{{job}}\\n", mode: "a")
  end
end
"""


def enqueue(jobs):
    text = f'Sidekiq::Client.push_bulk("class" => Job, "args" => {[[job] for job in jobs]})'
    with harness.program("ruby", "-r./job", "-e", text, node=0) as process:
        assert process.wait(harness.WITHIN_S) == 0


def check():
    Path("job.rb").write_text(JOB)
    with harness.program("sidekiq", "-r", "./job.rb", "--concurrency", "25", node=1):
        failover.check("Sidekiq", 1, enqueue)
