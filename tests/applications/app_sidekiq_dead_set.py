"""With a long timeout, Sidekiq buries the jobs whose last run fails while the majority pauses."""

import time
from pathlib import Path

import app_sidekiq
import harness

JOBS = range(4)
OUTAGE_S = 20
FAILING = """
Sidekiq.configure_server { |config| config.redis = { network_timeout: 180 } }
class Job
  sidekiq_options retry: 0
  def perform(job)
    File.write("started-#{job}", "")
    sleep 0.1 until File.exist?("paused")
    raise "the only run fails"
  end
end
"""


def check() -> None:
    Path("job.rb").write_text(app_sidekiq.JOB + FAILING)
    app_sidekiq.enqueue(JOBS)
    with app_sidekiq.server(len(JOBS), 0):
        harness.wait_for("all jobs run", lambda: all(Path(f"started-{job}").exists() for job in JOBS))
        with harness.paused([1, 2]):
            Path("paused").touch()
            time.sleep(OUTAGE_S)
        app_sidekiq.ruby(f"sleep 0.1 until Sidekiq::DeadSet.new.size == {len(JOBS)}")
