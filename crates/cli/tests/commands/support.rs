//! Runs the binary to its end, and clusters of real processes in a temporary folder.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use klamm_faults::{Fleet, Member, Program};
use tempfile::TempDir;

pub fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_klamm"))
}

/// `klamm`, cut off from the developer's own clusters.
pub fn command() -> Command {
    let mut command = Command::new(program());
    command.env("KLAMM_PROFILE", "none").env_remove("KLAMM_BOOTSTRAP");
    command
}

/// The result of a command.
#[derive(Debug)]
pub struct Done {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl From<Output> for Done {
    fn from(output: Output) -> Done {
        Done {
            // A command that was ended by a signal has no exit code.
            code: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }
}

impl Done {
    /// Returns the standard output. Fails if the command did.
    pub fn good(self) -> String {
        assert_eq!(self.code, 0, "{self:?}");
        self.stdout
    }

    pub fn json(self) -> serde_json::Value {
        serde_json::from_str(&self.good()).unwrap()
    }
}

/// Runs `klamm` with arguments and nothing on standard input.
pub fn klamm(arguments: &[&str]) -> Done {
    klamm_with("", arguments)
}

/// Runs `klamm` in this folder.
pub fn klamm_in(folder: &Path, arguments: &[&str]) -> Done {
    let done = command().current_dir(folder).args(arguments).output();
    done.unwrap().into()
}

/// Runs `klamm` with this on standard input.
pub fn klamm_with(input: &str, arguments: &[&str]) -> Done {
    let mut child = command()
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let input = input.to_owned();
    // In a thread of its own: otherwise the test and the command could block on each other's full pipes.
    let feeding = std::thread::spawn(move || drop(stdin.write_all(input.as_bytes())));
    let done = child.wait_with_output().unwrap().into();
    feeding.join().unwrap();
    done
}

/// Starts `klamm` with nothing on standard input.
pub fn start(arguments: &[&str], stdout: Stdio, stderr: Stdio) -> Child {
    let mut command = command();
    command
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(stdout)
        .stderr(stderr);
    command.spawn().unwrap()
}

/// Runs `step` until it returns true.
pub fn until(what: &str, mut step: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(90);
    while !step() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// The head and the body of what a node's HTTP port answers.
pub fn get(http: &str, path: &str) -> (String, String) {
    let mut stream = TcpStream::connect(http).unwrap();
    stream
        .write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())
        .unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.to_owned(), body.to_owned())
}

/// The samples of a node's `/metrics`, by name and labels as written there.
pub fn samples(http: &str) -> BTreeMap<String, f64> {
    let (head, text) = get(http, "/metrics");
    assert!(
        head.contains("200") && head.contains("text/plain; version=0.0.4"),
        "{head}"
    );
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let sample = |line: &str| {
        let (name, value) = line.rsplit_once(' ').unwrap();
        (name.to_owned(), value.parse().unwrap())
    };
    lines.map(sample).collect()
}

/// Processes for these members, not started yet. The folder exists as long as the second value.
pub fn fleet(members: Vec<Member>) -> (Fleet, TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::new(Program::Klamm(program().to_owned()), folder.path(), members).unwrap();
    fleet.vary_threads(klamm_tests::seed::of_this_test());
    (fleet, folder)
}

/// A running `klamm dev`, which is stopped on drop.
pub struct Dev {
    child: Child,
    pub bootstrap: String,
    /// `HOST:PORT` of the web console.
    pub console: String,
}

impl Dev {
    pub fn start(folder: &Path) -> Dev {
        Dev::start_with(folder, &[])
    }

    /// Starts it in a temporary folder and creates the topic `orders`.
    pub fn with_orders() -> (TempDir, Dev) {
        let folder = tempfile::tempdir().unwrap();
        let dev = Dev::start(folder.path());
        dev.klamm(&["topic", "create", "orders"]).good();
        (folder, dev)
    }

    /// Starts it with additional settings for every node.
    pub fn start_with(folder: &Path, settings: &[String]) -> Dev {
        let folder = folder.to_str().unwrap();
        let seed = klamm_tests::seed::of_this_test().to_string();
        let settings = settings.iter().flat_map(|setting| ["--set", setting]);
        let mut arguments = vec!["dev", "--port", "0", "--in", folder, "--set", "log_level=warn"];
        arguments.extend(["--thread-seed", &seed]);
        arguments.extend(settings);
        let errors = tempfile::NamedTempFile::new().unwrap();
        let mut child = start(&arguments, Stdio::piped(), errors.reopen().unwrap().into());
        let mut told = String::new();
        let mut lines = BufReader::new(child.stdout.take().unwrap());
        for _ in 0..2 {
            lines.read_line(&mut told).unwrap();
        }
        let words: Vec<&str> = told.split_whitespace().collect();
        let &["ready", bootstrap, "console", console] = &words[..] else {
            let errors = std::fs::read_to_string(errors.path()).unwrap();
            panic!("klamm dev said {told:?}\n{errors}");
        };
        Dev {
            child,
            bootstrap: bootstrap.to_owned(),
            console: console.trim_start_matches("http://").to_owned(),
        }
    }

    /// Runs a command against this cluster to its end.
    pub fn klamm(&self, arguments: &[&str]) -> Done {
        klamm(&[&["--bootstrap", &self.bootstrap], arguments].concat())
    }

    /// Starts a command against this cluster.
    pub fn begin(&self, arguments: &[&str], stdout: Stdio, stderr: Stdio) -> Child {
        start(&[&["--bootstrap", &self.bootstrap], arguments].concat(), stdout, stderr)
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let pid = rustix::process::Pid::from_child(&self.child);
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
        let _ = self.child.wait();
    }
}
