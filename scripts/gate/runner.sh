# shellcheck shell=bash disable=SC2154 # scripts/test sets target, tested and quick
# Runs the steps of scripts/test: goes on after a failure, remembers the steps that passed, and prints the summary.

declare -a steps=() rows=() failed=() skipped=() unexcused=()
declare -A property=() outcome=()
passed_dir=$target/gate/passed
log_dir=$target/gate/logs
running='' current='' installer='' binaries_hash=''
# A quick step that takes this many times its budget, and at least ten minutes, hangs and is stopped.
HANG_FACTOR=10
HANG_SECONDS_MIN=${HANG_SECONDS_MIN:-600}

step() { # NAME BUDGET [KEY=VALUE...]
  local pair
  steps+=("$1")
  property[$1.budget]=$2
  for pair in "${@:3}"; do property[$1.${pair%%=*}]=${pair#*=}; done
}

steps_of_a_plain_run() {
  local name
  for name in "${steps[@]}"; do [ -n "${property[$name.by]:-}" ] || echo "$name"; done
}

steps_of_a_full_run() {
  local name
  for name in "${steps[@]}"; do [ "${property[$name.by]:-}" = release ] || echo "$name"; done
}

tools_of() { # NAME...
  local name
  for name in "$@"; do echo "${property[$name.needs]:-},${property[$name.wants]:-}"; done | tr , '\n' | sed '/^$/d' | sort -u
}

has_quick_form() { [ "${property[$1.budget]}" != - ]; }
budget_of() { ! has_quick_form "$1" || echo "${property[$1.budget]} s"; }

list_steps() {
  local name by total=0
  for name in "${steps[@]}"; do
    by=${property[$name.by]:-}
    printf '%-20s %6s%s\n' "$name" "$(budget_of "$name")" "${by:+   left to scripts/prove ${by/prove/tests}}"
  done
  for name in $(steps_of_a_plain_run); do total=$((total + ${property[$name.budget]})); done
  echo "a plain run: $total s of $BUDGET_TOTAL s"
  [ "$total" -le "$BUDGET_TOTAL" ]
}

# Whether the step uses the debug build.
needs_build() { # NAME
  local needs=,${property[$1.needs]:-},
  [[ $needs == *,build,* || ($needs == *,binaries,* && -z ${BINARIES:-}) ]]
}

# Lists the files under the paths. In the tree these are the files that git does not ignore, even if they are untracked.
files_under() { # PATH...
  local path
  for path in "$@"; do
    if [[ $path == /* || $path == ../* ]]; then
      find "$path" -type f -not -name '*.pyc' -print0 | sort -z
    else
      git ls-files -z --cached --others --exclude-standard -- "$path"
    fi
  done
}

# A hash of everything that the step's result depends on: its form, the seed, the tools that it lacks, the binaries and its files.
fingerprint() { # NAME LACKING
  local paths
  IFS=, read -ra paths <<<"scripts/test,scripts/gate,scripts/lib,${property[$1.reads]}"
  {
    echo "$quick $TEST_SEED $EUID $2"
    # A fresh clone runs everything, even if it shares the target directory with an older one.
    stat --format '%d %i %w' .git
    [[ ${property[$1.needs]:-} != *build* && ${property[$1.needs]:-} != *binaries* ]] || echo "$binaries_hash"
    # A deleted file or a link to a folder gives an error line, which belongs in the hash too.
    files_under "${paths[@]}" | xargs -0 stat --format '%a %N' 2>&1 || true
    files_under "${paths[@]}" | xargs -0 sha1sum 2>&1 || true
  } | sha1sum
}

hash_binaries() { binaries_hash=$(sha1sum "$tested"/klamm{,-sim,-faults} 2>&1 || true); }

record() { # NAME OUTCOME SECONDS [NOTE]
  outcome[$1]=$2
  rows+=("$(printf '%-20s %-10s %6s %7s  %s' "$1" "$2" "${3:+$3 s}" "${quick:+${property[$1.budget]} s}" "${4:-}")")
}

skip() { # WHAT: REASON
  local excuse
  skipped+=("$1")
  for excuse in "${EXCUSED_SKIPS[@]}"; do [[ $1 != *"$excuse"* ]] || return 0; done
  unexcused+=("$1")
}

# Counts the tests that the step skipped when it last ran.
count_skips() { # NAME
  local line
  while IFS= read -r line; do skip "$1: $line"; done <"$passed_dir/$1.skips"
}

# Runs the step's function in its own process group, so that a hang or an interrupt ends its children too.
execute() { # NAME
  local status=0 limit=0 skips
  [ -z "$quick" ] || limit=$((HANG_FACTOR * ${property[$1.budget]}))
  [ -z "$quick" ] || [ "$limit" -ge "$HANG_SECONDS_MIN" ] || limit=$HANG_SECONDS_MIN
  : >"$log_dir/$1.log"
  skips=$(realpath "$passed_dir/$1.skips")
  : >"$skips"
  # Rust tests append their skips to this file. The other programs print theirs.
  TEST_SKIPS=$skips PYTEST_ADDOPTS="-rfEs ${PYTEST_ADDOPTS:-}" \
    timeout --kill-after 30 "$limit" "$BASH" scripts/test ${quick:+--quick} --body "$1" </dev/null >>"$log_dir/$1.log" 2>&1 &
  running=$!
  # A pipe would make this script wait for any process that the step leaves behind.
  tail --pid "$running" --sleep-interval 0.1 --lines +1 --follow "$log_dir/$1.log" &
  local follower=$!
  wait "$running" || status=$?
  wait "$follower" || true
  running=''
  LC_ALL=C awk -f scripts/gate/skips.awk "$log_dir/$1.log" >>"$skips" || status=1
  [ "$status" != 124 ] || echo "stopped after $limit s"
  return "$status"
}

run_step() { # NAME
  local name=$1 reason lacking hash='' begin status=0 note=''
  [ -z "${outcome[$name]:-}" ] || return 0
  reason=$(missing_of "${property[$name.needs]:-}")
  if [ -n "$reason" ]; then
    skip "$name: $reason"
    record "$name" skipped '' "$reason" && return
  fi
  if needs_build "$name"; then
    run_step build
    [ "${outcome[build]}" = passed ] || { skip "$name: the build failed" && record "$name" "not run" '' "the build failed" && return; }
  fi
  [ "$name" = build ] || [ "$name" = format ] || finish_installing
  lacking=$(missing_of "${property[$name.wants]:-}")
  [ -z "$lacking" ] || skip "some tests of $name: $lacking"
  [ -z "${property[$name.reads]:-}" ] || hash=$(fingerprint "$name" "$lacking")
  if [ -n "$hash" ] && [ -z "$again" ] && [ "$(cat "$passed_dir/$name" 2>/dev/null)" = "$hash" ]; then
    count_skips "$name"
    record "$name" unchanged '' "passed earlier" && return
  fi
  echo "== $name"
  rm -f "$passed_dir/$name"
  begin=$SECONDS
  current=$name
  execute "$name" || status=$?
  current=''
  count_skips "$name"
  [ "$name" != build ] || hash_binaries
  [ -z "$quick" ] || [ $((SECONDS - begin)) -le "${property[$name.budget]}" ] || note="over budget"
  if [ "$status" = 0 ]; then
    # A file that was edited meanwhile may have been tested in either state.
    [ -z "$hash" ] || [ "$hash" != "$(fingerprint "$name" "$lacking")" ] || echo "$hash" >"$passed_dir/$name"
    record "$name" passed $((SECONDS - begin)) "$note"
  else
    failed+=("$name")
    record "$name" FAILED $((SECONDS - begin)) "$note"
  fi
}

start_installing() {
  timeout 900 "$BASH" scripts/test --install </dev/null >"$log_dir/install.log" 2>&1 &
  installer=$!
}

# A failed installation is no error yet: the step that needs the package tries again.
finish_installing() {
  [ -z "$installer" ] || wait "$installer" || true
  installer=''
}

print_install_command() {
  local tool tools=()
  for tool in $(tools_of "${!outcome[@]}"); do
    [ -z "$(packages_of "$tool")" ] || [ -z "$(missing "$tool")" ] || tools+=("$tool")
  done
  [ ${#tools[@]} = 0 ] || printf 'Install the missing tools with:\n    scripts/install-tools %s\n' "${tools[*]}"
}

skips_are_allowed() { [ ${#unexcused[@]} = 0 ] || [[ ${CI:-} != true && ${SKIPS_FAIL:-} != true ]]; }

summary() {
  local name passed=0
  printf '\n%-20s %-10s %6s %7s\n' step result time "${quick:+budget}"
  printf '%s\n' "${rows[@]}" | sed 's/ *$//'
  printf 'total: %d min %d s, with TEST_SEED=%s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$TEST_SEED"
  [ ${#skipped[@]} = 0 ] || { printf 'skipped %s\n' "${skipped[@]}" && print_install_command; }
  skips_are_allowed || printf 'In CI or for a release, this skip is a failure: %s\n' "${unexcused[@]}"
  for name in "${!outcome[@]}"; do [[ ${outcome[$name]} != @(passed|unchanged) ]] || passed=$((passed + 1)); done
  for name in "${failed[@]}"; do
    echo "failed: $name (output in $log_dir/$name.log). Repeat it with:"
    echo "    TEST_SEED=$TEST_SEED ${BINARIES:+BINARIES=${BINARIES@Q} }${ACCEPTANCE:+ACCEPTANCE=${ACCEPTANCE@Q} }scripts/test ${quick:+--quick }$name"
  done
  echo "$passed passed, ${#failed[@]} failed, ${#skipped[@]} skipped"
}

interrupted() {
  trap '' INT TERM
  local process
  for process in $running $installer; do kill "$process" 2>/dev/null || true; done
  wait
  [ -z "$current" ] || { failed+=("$current") && record "$current" stopped ''; }
  summary
  exit 130
}

run_steps() { # NAME...
  local name
  trap interrupted INT TERM
  echo "TEST_SEED=$TEST_SEED"
  [ -z "${BINARIES:-}" ] || hash_binaries
  for name in "$@"; do run_step "$name"; done
  finish_installing
  summary
  [ ${#failed[@]} = 0 ] && skips_are_allowed
}
