"""Sidekiq: a backlog of several MiB, a scheduled job, and the statistics of its API."""

from pathlib import Path

import harness

JOBS = 10_000
JOB = """
require "sidekiq"
Redis.silence_deprecations = true
class Job
  include Sidekiq::Worker
  def perform(job) = File.write("completed", "#{job}\\n", mode: "a")
end
"""
ENQUEUE = f"""
Job.perform_in(2, "late")
(0...{JOBS}).map {{ |job| [job] }}.each_slice(500) do |arguments|
  Sidekiq::Client.push_bulk("class" => Job, "args" => arguments)
end
exit Sidekiq::Stats.new.enqueued == {JOBS}
"""


def ruby(text):
    with harness.program("ruby", "-r./job", "-rsidekiq/api", "-e", text, node=0) as process:
        assert process.wait(harness.WITHIN_S) == 0


def check():
    Path("job.rb").write_text(JOB)
    ruby(ENQUEUE)
    with harness.program("sidekiq", "-r", "./job.rb"):
        harness.wait_completed([*range(JOBS), "late"])
        ruby("exit Sidekiq::ProcessSet.new.size == 1 && Sidekiq::Stats.new.enqueued == 0")
    harness.assert_no_duplicates()
