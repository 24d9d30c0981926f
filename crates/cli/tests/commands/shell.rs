//! What a shell sees: the exit codes documented in `klamm --help` and docs/reference/commands.md, with one command for
//! each, the layout of the help, and the completions, in a real shell.

use std::process::Command;

use klamm_faults::{Member, Roles};

use crate::support::{Done, fleet, klamm, klamm_with, program};

/// What a script sees: the exit code and one line with the reason.
fn ends_with(done: &Done, code: i32, reason: &str) {
    assert_eq!(done.code, code, "{done:?}");
    assert!(done.stderr.starts_with("klamm: ") || code == 2, "{done:?}");
    assert!(done.stderr.contains(reason), "{done:?}");
}

#[test]
fn the_table_is_the_same_everywhere() {
    let help = klamm(&["--help"]).good();
    let page = include_str!("../../../../docs/reference/commands.md");
    let rows: Vec<_> = page.lines().filter(|line| line.starts_with("| ")).collect();
    for code in 0..=5 {
        let row = rows
            .iter()
            .find(|row| row.starts_with(&format!("| {code} | ")))
            .unwrap();
        let meaning = row.split('|').nth(2).unwrap().replace('`', "");
        let told = format!("  {code}  {}", meaning.trim());
        assert!(help.contains(&told), "{told:?} is not in the help:\n{help}");
    }
}

#[test]
fn help_shows_own_flags_then_global_flags_then_examples() {
    for flag in ["-h", "--help"] {
        let help = klamm(&["quota", "set", flag]).good();
        let parts = [
            "\nOptions:",
            "--default-ip",
            "\nGlobal options:",
            "--bootstrap",
            "--timeout",
            "\nExamples:\n  klamm quota set ",
        ];
        let positions = parts.map(|part| help.rfind(part).expect(part));
        assert!(positions.is_sorted(), "{help}");
    }
}

#[test]
fn the_version_warns_of_an_unoptimised_binary_on_standard_error() {
    let done = klamm(&["--version"]);
    let profile = program().parent().unwrap();
    let is_unoptimised = profile.ends_with("debug") || profile.ends_with("quick");
    for word in ["unoptimised", "--release"] {
        assert_eq!(done.stderr.contains(word), is_unoptimised, "{done:?}");
    }
    assert_eq!(done.good(), format!("klamm {}\n", env!("BUILD_VERSION")));
}

#[test]
fn wrong_words_end_with_2() {
    ends_with(&klamm(&["topic", "create"]), 2, "required");
    ends_with(
        &klamm(&["--bootstrap", "nonsense:port", "topic", "list"]),
        2,
        "bootstrap",
    );
    ends_with(&klamm(&["config", "alter", "--cluster"]), 2, "nothing to change");
    ends_with(&klamm(&["quorum", "add", "4", "nowhere"]), 2, "HOST:PORT");
    ends_with(&klamm(&["server", "--set", "no_such_key=1"]), 2, "no_such_key");
    ends_with(&klamm(&["verify", "--duration", "soon"]), 2, "expected a duration");
}

#[test]
fn a_cluster_that_is_not_there_ends_with_3() {
    for command in [
        &["topic", "list"][..],
        &["produce", "orders"],
        &["consume", "orders"],
        &["doctor"],
        &["verify"],
    ] {
        let done = klamm(&[&["--bootstrap", "127.0.0.1:1", "--timeout", "1"], command].concat());
        ends_with(&done, 3, "127.0.0.1:1");
        ends_with(&done, 3, "within 1s");
        let at_once = klamm(&[&["--bootstrap", "127.0.0.1:1"], command].concat());
        ends_with(&at_once, 3, "`klamm dev` starts a local cluster");
    }
}

#[tokio::test]
async fn a_refusal_ends_with_4_and_everything_else_with_1() {
    let (mut nodes, folder) = fleet(vec![Member::new(1, Roles::Both)]);
    nodes.start_all().await.unwrap();
    let bootstrap = nodes.bootstrap();
    let run = |input: &str, arguments: &[&str]| {
        let common = ["--bootstrap", &bootstrap, "--timeout", "2"];
        klamm_with(input, &[&common[..], arguments].concat())
    };
    run("", &["topic", "create", "orders"]).good();

    ends_with(&run("", &["topic", "create", "orders"]), 4, "TOPIC_ALREADY_EXISTS");
    ends_with(
        &run("", &["topic", "describe", "nobody"]),
        4,
        "UNKNOWN_TOPIC_OR_PARTITION",
    );
    let advice = "topic \"nobody\" was not found; create it with `klamm topic create nobody`";
    ends_with(&run("line\n", &["produce", "nobody"]), 4, advice);
    ends_with(
        &run("line\n", &["produce", "orders", "--partition", "7"]),
        4,
        "no partition 7",
    );
    ends_with(&run("", &["consume", "nobody", "--from", "beginning"]), 4, advice);
    let alter = ["topic", "alter", "orders", "--config", "retention.ms=soon"];
    ends_with(&run("", &alter), 4, "INVALID_CONFIG");
    ends_with(&run("", &["quorum", "remove", "9"]), 4, "node 9 is not a voter");

    let missing = folder.path().join("missing").display().to_string();
    ends_with(&run("", &["produce", "orders", "--file", &missing]), 1, &missing);
    ends_with(
        &run("a:1\n\nb\nc:3\n", &["produce", "orders", "--key-separator", ":"]),
        1,
        r#"line 3: no key separator ":" in "b" (1 record written)"#,
    );
    let recover = [
        "quorum",
        "recover",
        "--node",
        "1",
        "--address",
        "127.0.0.1:1",
        "--data-dir",
        &missing,
    ];
    ends_with(&run("", &recover), 1, "no snapshot");
}

/// Loads the completions into bash, puts the cursor at the end of `line`, and returns the suggestions.
fn offered(line: &str) -> Vec<String> {
    let script = r#"
        set -eu
        source <("$KLAMM" completions bash)
        # `complete -p klamm` prints how it is registered: complete -F FUNCTION … klamm
        read -ra registered < <(complete -p klamm)
        for index in "${!registered[@]}"; do
            [ "${registered[index]}" != -F ] || function=${registered[index + 1]}
        done
        read -ra COMP_WORDS <<<"$LINE"
        [ "${LINE% }" = "$LINE" ] || COMP_WORDS+=("")
        COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
        COMP_LINE=$LINE COMP_POINT=${#LINE}
        before=
        [ "$COMP_CWORD" -eq 0 ] || before=${COMP_WORDS[COMP_CWORD - 1]}
        # It may end with the status of its last test, which means nothing.
        "$function" klamm "${COMP_WORDS[COMP_CWORD]}" "$before" || true
        printf '%s\n' "${COMPREPLY[@]}"
    "#;
    let bash = Command::new("bash")
        .args(["--norc", "--noprofile", "-c", script])
        .env("KLAMM", program())
        .env("LINE", line)
        .output()
        .unwrap();
    Done::from(bash).good().lines().map(str::to_owned).collect()
}

#[test]
fn bash_completes_commands_and_flags() {
    assert_eq!(offered("klamm prod"), ["produce"]);
    assert_eq!(offered("klamm topic de"), ["describe", "delete", "delete-records"]);
    assert_eq!(offered("klamm consume orders --stop-"), ["--stop-at-end"]);
    let all = offered("klamm ");
    for command in ["server", "doctor", "quorum", "completions"] {
        assert!(all.iter().any(|one| one == command), "{command} is not in {all:?}");
    }
}
