"""Sidekiq: the full workload, and the statistics of its API."""

from contextlib import contextmanager
from pathlib import Path

import harness
import queues

JOB = """
require "sidekiq"
Redis.silence_deprecations = true
class Job
  include Sidekiq::Worker
  def perform(job) = File.write("completed", "#{job}\\n", mode: "a")
end
def push(jobs, options = {})
  jobs.map { |job| [job] }.each_slice(500) do |arguments|
    Sidekiq::Client.push_bulk({"class" => Job, "args" => arguments}.merge(options))
  end
end
"""


def running_ruby(text):
    return harness.program("ruby", "-r./job", "-rsidekiq/api", "-e", text, node=0)


def ruby(text):
    with running_ruby(text) as process:
        assert process.wait(harness.WITHIN_S) == 0


def enqueue(jobs):
    ruby(f"push({jobs.start}...{jobs.stop}); exit Sidekiq::Stats.new.enqueued == {len(jobs)}")


def schedule(jobs, due):
    ruby(f"push({jobs.start}...{jobs.stop}, 'at' => {due})")


def server(count, node):
    return harness.program("sidekiq", "-r", "./job.rb", "--concurrency", str(count), node=node)


@contextmanager
def servers_with_statistics():
    with queues.workers(server):
        yield
        ruby("exit Sidekiq::ProcessSet.new.size == 2 && Sidekiq::Stats.new.enqueued == 0")


def check():
    Path("job.rb").write_text(JOB)
    queues.exercise(enqueue, schedule, servers_with_statistics())
