//! A new user's first steps with `anser dev`: unusual directory names, ports in use, a full disk, a terminal,
//! and a lost data centre.

use anser_testkit::{
    Running, STOP_WITHIN, Setup, Signal, TestCluster, free_port, http_get, program, run, signal, wait_for,
};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read as _};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;
use tempfile::TempDir;

/// Errors are reported within seconds, even on a busy machine.
const REFUSED_WITHIN: std::time::Duration = STOP_WITHIN;

/// A single-node `anser dev` and its output.
struct Trial {
    process: Running,
    printed: Vec<String>,
    notes: PathBuf,
}

impl Trial {
    fn start(here: &Path, dir: &str, settings: &[(&str, &str)]) -> Trial {
        let notes = here.join("notes");
        let mut command = program();
        command.args(["dev", "--nodes", "1", "--port", &free_port(2).to_string(), "--dir", dir]);
        command.current_dir(here).envs(settings.iter().copied());
        let piped = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(File::create(&notes).unwrap());
        let mut process = Running::spawn(piped);
        let lines = BufReader::new(process.stdout.take().unwrap()).lines().map_while(Result::ok);
        let printed = lines.take_while(|line| line != "ready").collect();
        Trial { process, printed, notes }
    }

    fn stop(mut self) {
        signal(self.process.id(), Signal::INT);
        assert!(self.process.wait().unwrap().success());
    }
}

#[test]
fn printed_commands_can_be_pasted_whatever_the_directory_is_called() {
    let root = TempDir::new().unwrap();
    let here = root.path().join("Ada's \"Büro\" $HOME `x` \\ !!");
    fs::create_dir(&here).unwrap();
    let trial = Trial::start(&here, "the; (first)\ttry", &[]);
    let commands: Vec<&str> =
        trial.printed.iter().filter(|line| line.starts_with("  ")).map(|line| line.trim()).collect();
    assert_eq!(commands.len(), 7, "{:?}", trial.printed);
    let paste = |line: &str| run(Command::new("bash").args(["-c", line]).current_dir(&here), b"").exits(0);
    commands[..3].iter().for_each(|line| drop(paste(line)));
    assert_eq!(paste(commands[1]).out, b"hello");
    let (address, path) = commands[3].strip_prefix("curl http://").unwrap().split_once('/').unwrap();
    assert_eq!(http_get(address.parse().unwrap(), &format!("/{path}")), Some((200, "hello".to_owned())));
    let pid = paste(&commands[4].replace("kill -9", "echo")).text();
    assert!(pid.trim().parse::<u32>().is_ok(), "{pid}");
    assert!(commands[5].starts_with("redis-cli -p "), "{}", commands[5]);
    paste(commands[6]);
    trial.stop();
}

#[test]
fn ports_in_use_are_reported_before_anything_is_removed() {
    let mut cluster = TestCluster::start_with(&["--nodes", "1"]);
    cluster.anser(&["put", "k", "kept"]).exits(0);
    let begun = Instant::now();
    let mut second = program();
    second.args(["dev", "--port", &cluster.port.to_string(), "--dir"]).arg(cluster.scratch().join("other"));
    run(second, b"").refused(2, &[&format!("port {}", cluster.port), "in use", "--port"]);
    assert!(begun.elapsed() < REFUSED_WITHIN, "after {:?}", begun.elapsed());
    cluster.anser(&["get", "k"]).exits(0);

    cluster.stop();
    let taken = TcpListener::bind(cluster.nodes[0].http).unwrap();
    run(cluster.dev_command().arg("--fresh"), b"")
        .refused(2, &[&format!("TCP port {}", cluster.nodes[0].http.port()), "--port"]);
    drop(taken);
    cluster.run_dev();
    assert_eq!(cluster.anser(&["get", "k"]).exits(0).out, b"kept");
}

#[test]
fn dev_ends_with_its_nodes_when_its_directory_is_deleted() {
    let here = TempDir::new().unwrap();
    let mut trial = Trial::start(here.path(), "anser-dev", &[]);
    let dir = here.path().join("anser-dev");
    let pid = fs::read_to_string(dir.join("n1/pid")).unwrap().trim().parse().unwrap();
    // The node may create a file meanwhile.
    wait_for("the directory is deleted", STOP_WITHIN, || fs::remove_dir_all(&dir).is_ok());
    wait_for("anser dev ends", STOP_WITHIN, || trial.process.try_wait().unwrap().is_some());
    let notes = fs::read_to_string(&trial.notes).unwrap();
    assert!(trial.process.wait().unwrap().success() && notes.contains("was deleted"), "{notes}");
    let node = rustix::process::Pid::from_raw(pid).unwrap();
    assert!(rustix::process::test_kill_process(node).is_err(), "the node still runs");
}

#[test]
fn full_disk_is_reported_with_the_relevant_settings() {
    let here = TempDir::new().unwrap();
    let trial = Trial::start(here.path(), "anser-dev", &[("ANSER_LIMITS_DISK_RESERVE", "1024TiB")]);
    let notes = fs::read_to_string(&trial.notes).unwrap();
    assert!(notes.contains("writes are refused") && notes.contains("ANSER_LIMITS_DISK_RESERVE"), "{notes}");
    run(program().args(["put", "k", "v"]).current_dir(here.path()), b"")
        .refused(3, &["nearly full", "disk_reserve"]);
    trial.stop();
}

#[test]
#[ignore = "runs alone, while all other tests wait"]
fn lost_data_centre_error_suggests_local_quorum() {
    let words = &["--dcs", "2", "--nodes", "1", "--no-restart"];
    // A setting that must differ between nodes is not passed on to them.
    let settings = &[("ANSER_NODE_NAME", "web")];
    // Alone, since a client turns to the other data centre if its own node is slow.
    let mut cluster = TestCluster::start_as(Setup { words, settings, alone: true, ..Setup::default() });
    cluster.anser(&["put", "k", "v", "--consistency", "all"]).exits(0);
    cluster.take_down(&[1]);
    for command in [&["put", "k", "w"][..], &["del", "k"], &["get", "k"]] {
        cluster.anser(command).refused(3, &["2 replicas and has 1", "--consistency local_quorum"]);
    }
    cluster.anser(&["put", "k", "w", "--consistency", "local_quorum"]).exits(0);
    assert_eq!(cluster.anser(&["get", "k", "--consistency", "local_quorum"]).exits(0).out, b"w");

    // The first address in a profile determines the client's data centre.
    cluster.restart();
    cluster.wait_healthy();
    let here = fs::read_to_string(cluster.profile_path()).unwrap();
    let [first, second] =
        [0, 1].map(|node| cluster.table["nodes"][node]["quic"].as_str().unwrap().to_owned());
    let there = here.replace(&first, "other").replace(&second, &first).replace("other", &second);
    let away = cluster.profile_path().with_file_name("away.toml");
    fs::write(&away, there).unwrap();
    let gets = || [0, 1].map(|node| cluster.nodes[node].metric("anser_requests_total", &[("op", "get")]));
    // The other data centre has the old value until anti-entropy repairs it, which may happen at any time.
    for (profile, values, coordinated) in
        [(cluster.profile_path(), &["w"][..], [5.0, 0.0]), (away, &["v", "w"], [5.0, 5.0])]
    {
        let get = ["get", "k", "--consistency", "local_quorum", "--profile", profile.to_str().unwrap()];
        for _ in 0..5 {
            let found = cluster.anser(&get).exits(0).text();
            assert!(values.contains(&found.as_str()), "{found}");
        }
        assert_eq!(gets(), coordinated);
    }
}

#[test]
fn put_prompts_for_the_value_on_a_terminal() {
    let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&terminal).unwrap();
    unlockpt(&terminal).unwrap();
    let name = ptsname(&terminal, Vec::new()).unwrap();
    let input = File::options().read(true).write(true).open(name.to_str().unwrap()).unwrap();
    let mut child = Running::spawn(program().args(["put", "k"]).stdin(input).stderr(Stdio::piped()));
    let mut output = [0; 14];
    child.stderr.take().unwrap().read_exact(&mut output).unwrap();
    drop(child);
    assert_eq!(&output, b"type the value");
    drop(terminal);
}
