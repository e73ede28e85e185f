"""With its default timeouts, Sidekiq retries the jobs that fail while the majority pauses."""

import time
from pathlib import Path

import app_sidekiq
import harness

JOBS = range(4)
OUTAGE_S = 20
FAILING_ONCE = """
class Job
  sidekiq_retry_in { 1 }
  def perform(job)
    return File.write("completed", "#{job}\\n", mode: "a") if File.exist?("started-#{job}")
    File.write("started-#{job}", "")
    sleep 0.1 until File.exist?("paused")
    raise "the first run fails"
  end
end
"""


def check() -> None:
    Path("job.rb").write_text(app_sidekiq.JOB + FAILING_ONCE)
    app_sidekiq.enqueue(JOBS)
    with app_sidekiq.server(len(JOBS), 0):
        harness.wait_for("all jobs run", lambda: all(Path(f"started-{job}").exists() for job in JOBS))
        with harness.paused([1, 2]):
            Path("paused").touch()
            time.sleep(OUTAGE_S)
        harness.wait_completed(JOBS)
