# shellcheck shell=bash disable=SC2154 # scripts/test sets target, tested and quick
# The steps of scripts/test, in the order in which they run. Each has a declaration and a function run_NAME.
#   step NAME BUDGET [needs=TOOL,...] [wants=TOOL,...] [reads=PATH,...] [by=prove|release]
# BUDGET  seconds for the quick form on two cores, or `-`. The budgets of a plain run may add up to BUDGET_TOTAL at most.
# needs   without these tools (scripts/gate/tools.sh) the step is skipped. `binaries` and `build` are made on demand.
# wants   without these tools the step runs, but leaves out some tests.
# reads   the step runs again when these files or the binaries change. Without `reads` it always runs.
# by      prove: a plain run leaves the step to `scripts/prove tests`. release: both leave it to `scripts/prove release`.

# shellcheck disable=SC2034 # used by scripts/gate/runner.sh
BUDGET_TOTAL=1800
# CI=true allows the skips that contain one of these texts, because no package or right would make the test run.
# shellcheck disable=SC2034
EXCUSED_SKIPS=(
  'io_uring' 'this machine has no IPv6'
  # Limits of third-party clients.
  'kafka-python 2.0 has no static members' 'kafka-python 2.3 calls acks=0 records sent' 'needs a token endpoint'
  # Tests that this project does not own.
  'acceptance: '
)
rust='Cargo.toml,Cargo.lock,crates,proto,tests/Cargo.toml,tests/*.rs,tests/data'
python=deploy/python,tests/lib,tests/clients,tests/runbooks,tests/data

step format 8 needs=rustfmt reads=rustfmt.toml,"$rust"
run_format() { cargo fmt --all --check; }

# Builds the tests and examples, and with them klamm, klamm-sim and klamm-faults.
step build 720
run_build() { scripts/lib/cargo-test --no-run; }

step lint 3 needs=clippy,build reads=clippy.toml,"$rust"
run_lint() {
  local messages
  if [ "${RUSTC_WORKSPACE_WRAPPER:-}" = clippy-driver ]; then
    # Clippy has compiled the shared build, and Cargo repeats its warnings.
    messages=$(scripts/lib/cargo-test --no-run --message-format json)
    if grep -q '"reason":"compiler-message"' <<<"$messages"; then
      scripts/lib/cargo-test --no-run
      echo "warnings are errors" && return 1
    fi
  else
    cargo clippy --quiet --all-targets -- -D warnings
  fi
  # A release build has no planted bugs.
  [ -n "$quick" ] || cargo clippy --quiet --release --all-targets -- -D warnings
}

step scripts 15 needs=venv,shellcheck reads=.
run_scripts() { scripts/lint/run; }

# Tests this runner, and that the steps reach every test in the tree.
step gate 8 needs=venv reads=.
run_gate() { "$(tests/clients/environment lint)/bin/pytest" -q -p no:cacheprovider tests/gate ${quick:+-k 'not forgotten and not resumes'}; }

step figures 2 needs=python reads=.
run_figures() { python3 tests/figures/test_figures.py; }

step licences 3 needs=python,cargo-deny reads="$rust",deny.toml,deploy/licences,scripts/write-notices
run_licences() {
  cargo deny --locked check licenses
  scripts/write-notices --check
}

step alerts 30 needs=promtool reads=deploy/prometheus by=prove
run_alerts() { promtool test rules deploy/prometheus/alerts_test.yml; }

step manifests 4 needs=venv reads=deploy,tests/kubernetes,"$rust"
run_manifests() { tests/kubernetes/run manifests; }

# Uses the project as other projects do: as packages and by its git URL.
step packages 2 reads="$rust",tests/packages,README.md
run_packages() {
  [ -n "$quick" ] || exec tests/packages/run
  cargo package --quiet --no-verify --exclude-lockfile --allow-dirty --offline --target-dir "$target/packages" --package klamm-client
}

# Apart from the other Rust tests, because these read every file of the tree.
step structure 5 needs=build reads=.
run_structure() { scripts/lib/cargo-test --test structure; }

step units 375 needs=build wants=strace,namespaces,tun,fuse,java reads="$rust",.cargo,.config,deploy,docs/reference
run_units() {
  # Under nextest, a test that shares a cluster with others of its executable exits without removing the cluster's data.
  TMPDIR=$(mktemp -d)
  export TMPDIR
  chmod 1777 "$TMPDIR"
  trap 'rm -rf "$TMPDIR"' EXIT
  # The steps structure, planted and sdk run the tests that are left out here.
  if cargo nextest --version >/dev/null 2>&1; then
    scripts/lib/cargo-test --nextest --lib --bins --tests \
      --filterset 'not (binary(=planted) or binary(=structure) or test(=the_leader_dies) or test(=failover::a_coordinator_dies))'
  else
    # Each option is one word, or the network test would take the name for a filter.
    scripts/lib/cargo-test --lib --bins --tests --no-fail-fast -- \
      --skip=every_planted_bug_is_caught --skip=the_leader_dies --skip=a_coordinator_dies
  fi
}

step docs 32 needs=build reads="$rust"
run_docs() {
  scripts/lib/cargo-test --doc --no-fail-fast
  [ -n "$quick" ] || RUSTDOCFLAGS="-D warnings" cargo doc --quiet --no-deps --workspace
}

step seeds 20 needs=binaries reads=scripts/gate
run_seeds() {
  local seeds=$TEST_SEED..$((TEST_SEED + 1000))
  # The unit tests run the first 40.
  [ -z "$quick" ] || seeds=40..200
  "$tested/klamm-sim" --seeds "$seeds"
}

# Puts known bugs back into the cores; the simulation must catch each of them.
step planted 25 needs=build reads=crates/testing/sim
run_planted() {
  [ -n "$quick" ] || export KLAMM_PLANTED=all
  scripts/lib/cargo-test --test planted -- --nocapture
}

step clients 140 needs=venv,openssl,binaries wants=kcat reads="$python",docs/reference/compatibility.md,scripts/kafka-peer
run_clients() { tests/clients/run "$tested/klamm" ${quick:+--quick}; }

step applications 18 needs=venv,build wants=java reads="$python",tests/applications,docs/guide/applications.md,crates/client,scripts/kafka-peer
run_applications() {
  local languages=()
  [ -z "$(missing java)" ] || languages=(python rust)
  # The Rust program is an example beside the debug build.
  tests/applications/run "$target/debug/klamm" "${languages[@]}"
}

# Data stored by released versions must open completely.
step upgrade 18 needs=venv,binaries reads="$python",tests/upgrade
run_upgrade() { tests/upgrade/run "$tested/klamm"; }

if [ -n "${ACCEPTANCE:-}" ]; then
  step acceptance 100 needs=venv,binaries reads="$python",scripts/acceptance,"$ACCEPTANCE"
fi
run_acceptance() { BINARIES=$tested scripts/acceptance "$ACCEPTANCE"; }

# The client's tests are in the debug build, whichever binaries the nodes run.
step sdk 12 needs=build,binaries reads=tests/clients,crates/client
run_sdk() {
  # If a member is killed along with its coordinator, its session timeout must pass: 45 s by default.
  tests/clients/with-cluster "$tested/klamm" --set group_consumer_session_timeout_ms=8000 -- tests/clients/test_sdk
}

step faults 35 needs=binaries wants=namespaces,tun,fuse reads=scripts/gate
run_faults() {
  local faults=(--quick --runs 2 --at-once 3)
  [ -z "$quick" ] || faults=(kill-leader-and-controller power-loss reset-connections transactions-kill-coordinator)
  "$tested/klamm-faults" run "${faults[@]}"
  [ -n "$quick" ] || "$tested/klamm-faults" run kill-leader --tls
}

# A static binary cannot preload another clock, so the tests of clocks always use the debug build.
step tiering 30 needs=venv,weed,build,binaries reads="$python",tests/tiering
run_tiering() { DYNAMIC_KLAMM=$target/debug/klamm tests/tiering/run "$tested/klamm" ${quick:+--quick}; }

# Failing reads need a preloaded library too.
step damaged-files 30 needs=venv,cc,build,binaries reads="$python",tests/damaged-files,tests/upgrade/versions
run_damaged-files() {
  local form=--quick
  [ -n "$quick" ] || form=--old=$(tests/upgrade/released)
  tests/damaged-files/run "$tested/klamm" --dynamic "$target/debug/klamm" "$form" ${WRITE_FIGURES:+--record}
}

step check 15 needs=venv,build,binaries reads="$python",tests/check,docs/examples,crates/client
run_check() { RUST_EXAMPLES=$target/debug/examples tests/check/run "$tested/klamm" ${quick:+--quick}; }

# Installs the wheel and the npm package outside the checkout, and runs users' tests with them.
step installed 18 needs=venv,npm,binaries reads="$python",tests/packages,deploy,docs,README.md,package.json,pyproject.toml
run_installed() { tests/packages/installed "$tested/klamm" ${quick:+--quick}; }

step containers 15 needs=venv,containers,binaries reads="$python",tests/containers,tests/kubernetes,deploy,scripts
run_containers() {
  tests/containers/run "$tested/klamm" ${quick:+--quick}
  [ -n "$quick" ] || tests/kubernetes/run pods "$tested/klamm"
}

step image 10 needs=venv,containers,busybox,nc,binaries reads="$python",tests/containers,deploy,scripts
run_image() { tests/containers/kafka/run "$tested/klamm" ${quick:+--quick}; }

step manual 72 needs=venv,curl,binaries reads=.
run_manual() { tests/manual/run "$tested/klamm"; }

step limits 10 needs=venv,binaries reads="$python",tests/limits
run_limits() { tests/limits/run "$tested/klamm"; }

step validation 12 needs=venv,binaries reads="$python",tests/validation
run_validation() { tests/validation/run "$tested/klamm" ${quick:+--quick} -k 'not real_shipper'; }

step commands 18 needs=venv,binaries reads="$python",tests/kafka-commands
run_commands() { tests/kafka-commands/run "$tested/klamm"; }

step console 25 needs=npm,chromium,binaries reads=tests/console,tests/lib,crates/server/console/web
run_console() {
  local some='the node lists the topics|a topic is created|messages are browsed|stays text|nothing went wrong meanwhile'
  tests/console/run "$tested/klamm" ${quick:+"$some"}
}

step runbooks 30 needs=python,binaries reads="$python",docs,deploy by=prove
run_runbooks() { python3 tests/runbooks/run "$tested/klamm" ${quick:+metrics restart}; }

step move 30 needs=venv,binaries reads="$python",scripts,docs by=prove
run_move() { KLAMM=$tested/klamm scripts/demo-move-from-kafka --short; }

step demos 60 needs=containers,binaries reads=tests/containers,scripts,deploy by=prove
run_demos() { tests/containers/demos "$tested/klamm" ${quick:+scripts/demo-kill-a-broker scripts/demo-grow-and-shrink}; }

step helm 30 needs=helm,venv reads="$python",tests/kubernetes,deploy,docs/guide by=prove
run_helm() { tests/kubernetes/run chart; }

# The remaining steps have no quick form, and so no budget.
step book - needs=python,mdbook reads=. by=prove
run_book() {
  python3 tests/book/test_book.py
  scripts/book
}

step java - needs=venv,openssl,java,binaries reads="$python",scripts/kafka-peer by=prove
run_java() { tests/clients/run "$tested/klamm" java java-4.3.1; }

step franz-go - needs=venv,openssl,go,binaries reads="$python" by=prove
run_franz-go() { tests/clients/run "$tested/klamm" franz-go; }

step shippers - needs=venv,syslog-ng,binaries reads="$python",tests/validation,docs/guide/http.md by=prove
run_shippers() { tests/validation/run "$tested/klamm" -s -k real_shipper; }

step silent-host - needs=venv,old-python,java,go,kcat,binaries reads="$python",scripts/kafka-peer by=prove
run_silent-host() { tests/clients/run "$tested/klamm" silent-host; }

step killed-broker - needs=venv,old-python,java,go,binaries reads="$python",scripts/kafka-peer by=prove
run_killed-broker() { tests/clients/run "$tested/klamm" killed-broker; }

step ecosystem - needs=venv,java,go,binaries reads="$python",tests/ecosystem,scripts/kafka-peer by=prove
run_ecosystem() { tests/ecosystem/run "$tested/klamm"; }

step kafka-suite - needs=python,java,namespaces,binaries reads="$python",tests/kafka-suite by=prove
run_kafka-suite() {
  # A release keeps these results beside its record, so that another machine can continue the run.
  local suite=(tests/kafka-suite/run "$tested/klamm" ${RESUME:+--results tests/release/kafka-suite.jsonl})
  # The second command judges all results.
  [ -z "${RESUME:-}" ] || "${suite[@]}" --rerun unexpected >/dev/null || true
  "${suite[@]}" ${RESUME:+--resume}
}

step kafka-tools - needs=venv,java,binaries reads="$python",tests/kafka-commands,scripts/kafka-peer,docs by=prove
run_kafka-tools() {
  tests/kafka-commands/run "$tested/klamm" --java
  tests/runbooks/reassign-with-java "$tested/klamm"
}

step mixed-versions - needs=venv,binaries reads="$python",tests/upgrade by=prove
run_mixed-versions() { tests/upgrade/mixed "$tested/klamm"; }

step first-run - needs=root,containers,namespaces,binaries reads=. by=prove
run_first-run() { tests/containers/first-run "$tested/klamm"; }

step testcontainers - needs=venv,containers,busybox,nc,java,go,npm,binaries reads="$python",tests/testcontainers,deploy,scripts by=prove
run_testcontainers() { tests/testcontainers/run "$tested/klamm"; }

step kubernetes - needs=venv,openssl,namespaces,helm,kubernetes,binaries reads="$python",tests/kubernetes,deploy by=prove
run_kubernetes() { tests/kubernetes/run cluster "$tested/klamm"; }

# The long proofs. A step that only calls scripts/prove has the name of its entry there.
prove() { BINARIES=$tested scripts/prove "$@"; }
seeds_from() { echo "$((TEST_SEED + $1))..$((TEST_SEED + $1 + $2))"; } # OFFSET COUNT

# With the step `seeds`, these are 5,000.
step more-seeds - needs=binaries by=release
run_more-seeds() { "$tested/klamm-sim" --seeds "$(seeds_from 1000 4000)"; }

step lives - needs=binaries by=release
run_lives() { "$tested/klamm-sim" --lives --seeds "$(seeds_from 0 5000)"; }

step quorum - needs=cc by=release
run_quorum() { KLAMM_SEEDS=$(seeds_from 0 500) prove quorum; }

step power-loss - needs=fuse,build by=release
run_power-loss() { KLAMM_SEEDS=$(seeds_from 0 1000) scripts/lib/cargo-test --lib contract_test::power::a_loss_of_power -- --nocapture; }

step soak - needs=python,binaries by=release
run_soak() { prove soak --seed "$TEST_SEED"; }

# The portable system calls need a build of their own, so no binary of the release takes part.
step portable - needs=venv,npm by=release
run_portable() { BINARIES='' scripts/prove portable; }

long_proof() { # NAME TOOL,...
  step "$1" - needs="$2" by=release
  eval "run_$1() { prove $1; }"
}
long_proof small-machine venv,root,binaries
long_proof quotas venv,binaries
long_proof mirror venv,java,go,binaries
long_proof beside-kafka-answers java,binaries
long_proof kafka-python-tests venv,java,binaries
long_proof client-beside-kafka java
long_proof client-api cc
long_proof client-platforms cc
long_proof install cc
long_proof workflows go
long_proof certificates java
long_proof fuzz cc
long_proof parsers cc

# Each step installs its own packages if they are missing. A plain run installs them in advance, beside the build.
install_packages() {
  local name
  if [ -z "$(missing venv)" ]; then
    for name in lint kubernetes kafka-python-3.0.13 confluent-kafka; do tests/clients/environment "$name"; done
    [ -z "${ACCEPTANCE:-}" ] || tests/clients/environment acceptance "$ACCEPTANCE/requirements.txt"
    [ -n "$(missing java)" ] || tests/applications/run --install java
  fi
  [ -n "$(missing npm)" ] || tests/console/install
  [ -n "$(missing venv)$(missing npm)" ] || tests/packages/libraries --quick
  [ -n "$(missing venv)$(missing weed)" ] || python3 tests/lib/s3_server.py
}
