# Shared code of all demos. It is sourced by scripts/demo-*, each of which defines one fault and calls `demo`.
#   scripts/demo-NAME [--without-docker] [--report FILE.html] [--seconds N] [--short]
# Runs three nodes: as containers of deploy/compose.yaml if Docker and Compose work, otherwise as processes of `klamm dev`.
# Meanwhile `klamm verify` writes and reads. Its verdict is the result of the demo, and it writes the report. The load
# runs for N seconds (30), and at least until the fault is over; --short halves all waiting times.
# KLAMM: the binary to use instead of the unoptimised build of `cargo run -- demo`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

with=docker seconds=30 share=1 report=
misused() { echo "${0##*/}: $1" >&2; exit 2; }
while [ $# -gt 0 ]; do
  [[ $1 != @(--report|--seconds) || -n ${2:-} ]] || misused "$1 needs a value"
  case $1 in
  --without-docker) with=processes ;;
  --report) report=$2 && shift ;;
  --seconds) seconds=$2 && shift ;;
  --short) seconds=0 share=2 ;;
  --help | -h) sed -n '2,3s/^# //p' "scripts/${0##*/}" && sed -n '3,6s/^# //p' scripts/lib/demo.sh; exit ;;
  *) misused "unknown argument $1; see --help" ;;
  esac
  shift
done
[[ $seconds =~ ^(0|[1-9][0-9]{0,8})$ ]] || misused "--seconds needs a whole number, not '$seconds'"
report=${report:-${TMPDIR:-/tmp}/$(basename "$0").html}
[[ ! -d $report && (-w $report || (! -e $report && -w $(dirname "$report"))) ]] || misused "cannot write $report; choose another --report"
if [ "$with" = docker ] && ! { docker version && scripts/lib/compose version; } >/dev/null 2>&1; then with=processes; fi

scratch=$(mktemp -d)
marks=$scratch/marks
: >"$marks"
topic=demo-$(date +%s)
composed=deploy/compose.yaml brokers=3
begin=$(date +%s%N)
# Waits this many seconds, or half as long with --short.
rest() { sleep "$(($1 * 10 / share))e-1"; }
say() { printf '%6.2f s  %s\n' "$(($(date +%s%N) - begin))e-9" "$*"; }
# Prints what is done to the cluster, and adds it to the report.
tell() {
  echo "$(date +%s%3N) $*" >>"$marks"
  say "$*"
}

# The cluster, as containers or processes: nodes 1 to 3.
project=klamm-demo-$$
compose() { scripts/lib/compose --file "$composed" ${override[@]+"${override[@]}"} --project-name "$project" "$@"; }
service() { docker ps --all --quiet --filter "label=com.docker.compose.project=$project" --filter "label=com.docker.compose.service=$1"; }
container() { service "klamm-$1"; }
override=()
# Below the range that the kernel uses for outgoing connections.
free_ports() { for port in $(shuf -i 10000-32000 -n 40); do (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null || echo "$port"; done; }
start_containers() {
  local ports
  mapfile -t ports < <(free_ports)
  export DEPLOY_PORT_1=${ports[0]} DEPLOY_PORT_2=${ports[1]} DEPLOY_PORT_3=${ports[2]} DEPLOY_PORT_4=${ports[6]} DEPLOY_PORT_5=${ports[7]}
  export DEPLOY_HTTP_PORT_1=${ports[3]} DEPLOY_HTTP_PORT_2=${ports[4]} DEPLOY_HTTP_PORT_3=${ports[5]}
  export DEPLOY_IMAGE=klamm:demo
  say "building the image $DEPLOY_IMAGE and starting the containers"
  # Concurrent builds of one tag can fail.
  flock deploy/Dockerfile scripts/build-image "$DEPLOY_IMAGE" "$klamm" >/dev/null
  compose up --detach >"$scratch/log" 2>&1 || { cat "$scratch/log" >&2 && exit 1; }
  bootstrap=localhost:$DEPLOY_PORT_1,localhost:$DEPLOY_PORT_2,localhost:$DEPLOY_PORT_3
  # The large cluster publishes its HTTP ports only in its own network.
  places=(--http "$(address_of 1):7080,$(address_of 2):7080,$(address_of 3):7080")
}
start_processes() {
  mkfifo "$scratch/out"
  "$klamm" dev --nodes 3 --port 0 --in "$scratch/cluster" >"$scratch/out" 2>"$scratch/log" &
  cluster=$!
  exec 9<"$scratch/out"
  while read -r word rest <&9; do
    if [ "$word" = ready ]; then bootstrap=$rest && break; fi
  done
  places=(--in "$scratch/cluster")
  [ -n "${bootstrap:-}" ] || { tail "$scratch/log" >&2 && exit 1; }
}
kill_node() { case $with in docker) docker kill "$(container "$1")" >/dev/null ;; *) "$klamm" dev kill "$1" --in "$scratch/cluster" >/dev/null ;; esac; }
stop_node() { case $with in docker) docker stop --time 60 "$(container "$1")" >/dev/null ;; *) "$klamm" dev stop "$1" --in "$scratch/cluster" >/dev/null ;; esac; }
pause_node() { case $with in docker) docker kill --signal STOP "$(container "$1")" >/dev/null ;; *) "$klamm" dev pause "$1" --in "$scratch/cluster" >/dev/null ;; esac; }
resume_node() { case $with in docker) docker kill --signal CONT "$(container "$1")" >/dev/null ;; *) "$klamm" dev resume "$1" --in "$scratch/cluster" >/dev/null ;; esac; }
start_node() { case $with in docker) docker start "$(container "$1")" >/dev/null ;; *) "$klamm" dev start "$1" --in "$scratch/cluster" >/dev/null ;; esac; }
# A node's data directory, as seen from this machine.
data_of() { case $with in docker) docker volume inspect --format '{{.Mountpoint}}' "${project}_klamm-$1" ;; *) echo "$scratch/cluster/node-$1/data" ;; esac; }
# Runs a command in a node's network namespace.
in_network_of() {
  local node=$1
  shift
  nsenter --net="/proc/$(docker inspect --format '{{.State.Pid}}' "$(container "$node")")/ns/net" "$@"
}
address_of() { docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$(container "$1")"; }
needs_containers() { # PURPOSE
  [ "$with" = docker ] || { echo "this demo uses containers to $1, so it needs a running dockerd and Compose, and no --without-docker" >&2 && exit 3; }
}
needs_networks() { # [PROGRAM...]
  local program
  [ "$(id -u)" -eq 0 ] || { echo "this demo must run as root to partition the network: sudo $0" >&2 && exit 3; }
  needs_containers "partition the network"
  for program in nsenter iptables "$@"; do
    command -v "$program" >/dev/null || { echo "this demo needs the program $program" >&2 && exit 3; }
  done
}
# Drops all packets between two nodes.
cut() {
  in_network_of "$1" iptables -A INPUT -s "$(address_of "$2")" -j DROP
  in_network_of "$2" iptables -A INPUT -s "$(address_of "$1")" -j DROP
}
heal() { for node in 1 2 3; do in_network_of "$node" iptables -F INPUT; done; }

k() { "$klamm" --bootstrap "$bootstrap" --timeout 60 "$@"; }
controller() { k quorum describe --output json | grep -o '"leader": *[0-9]*' | head -n 1 | grep -o '[0-9]*$'; }
# The number of records with this outcome: refused, unknown, …
count_of() { grep -o "\"$1\": *[0-9]*" "$scratch/report.json" | head -n 1 | grep -o '[0-9]*$'; }
# The leader of partition 0 of the topic under load.
leader() { k topic describe "$topic" --output json | grep -o '"leader": *[0-9]*' | head -n 1 | grep -o '[0-9]*$'; }
# Nodes that start late would lead nothing, so the load starts only once all are live.
all_live() { [ "$(k cluster describe --output json 2>/dev/null | grep -o '"fenced":false' | wc -l)" -ge "$brokers" ]; }
# Fails unless the node leads a partition: otherwise the fault would show nothing.
must_lead() {
  k topic describe "$topic" --output json | grep -q "\"leader\":$1[,}]" || { echo "node $1 leads no partition, so the demo would show nothing" >&2 && exit 1; }
}
until_in_sync() { until { k doctor || true; } 2>/dev/null | grep -q ', 0 under-replicated'; do sleep 0.2; done; }

finish() {
  local status=$?
  [ -z "${checker:-}" ] || kill "$checker" 2>/dev/null || true
  [ "$with" != docker ] || compose kill >/dev/null 2>&1 || true
  [ "$with" != docker ] || compose down --volumes --remove-orphans --timeout 20 >/dev/null 2>&1 || true
  if [ -n "${cluster:-}" ]; then
    for node in 1 2 3; do "$klamm" dev resume "$node" --in "$scratch/cluster" >/dev/null 2>&1 || true; done
    kill "$cluster" 2>/dev/null || true
    wait "$cluster" 2>/dev/null || true
  fi
  if declare -F after >/dev/null; then after || true; fi
  rm -rf "$scratch"
  exit "$status"
}
trap finish EXIT

# Starts the cluster and the load, calls the function `fault`, and prints the verdict.
demo() { # SENTENCE
  klamm=$(scripts/lib/demo-binary)
  if declare -F before >/dev/null; then before; fi
  begin=$(date +%s%N)
  say "$1"
  case $with in docker) start_containers ;; *) start_processes ;; esac
  local until=$((SECONDS + 60))
  until all_live; do
    [ "$SECONDS" -lt "$until" ] || { echo "not all $brokers brokers started within a minute" >&2 && exit 1; }
    sleep 0.1
  done
  say "three nodes ($with): $bootstrap"
  local rate=2000
  if [[ $("$klamm" --version 2>&1) == *unoptimised* ]]; then
    # On a small machine, the full load would cause longer pauses than the fault.
    rate=200
    say "the binary is unoptimised, so the load is light and the pauses are longer than a release's"
  fi
  # Not through `k`, so that signals reach the process itself.
  "$klamm" --bootstrap "$bootstrap" --timeout 60 verify --topic "$topic" --duration 10m --config min.insync.replicas=2 --rejoin-seconds 0 \
    --rate "$rate" "${places[@]}" --mark-file "$marks" --report "$report" --json "$scratch/report.json" >"$scratch/verify" 2>"$scratch/verify.log" &
  checker=$!
  until [ -n "$(leader 2>/dev/null)" ]; do
    kill -0 "$checker" 2>/dev/null || { cat "$scratch/verify.log" >&2 && exit 1; }
    sleep 0.2
  done
  say "load: 12 partitions, 4 producers, $rate records/s of 1 KiB, a reader per partition and a group of three"
  local began=$SECONDS verdict=0
  rest 5
  fault
  rest 4
  while [ $((SECONDS - began)) -lt "$seconds" ]; do sleep 0.2; done
  kill -INT "$checker" 2>/dev/null || true
  wait "$checker" || verdict=$?
  checker=
  cat "$scratch/verify"
  say "report: $report"
  [ "$verdict" -eq 0 ] || { cat "$scratch/verify.log" >&2 && return "$verdict"; }
  if declare -F judge >/dev/null; then judge; fi
}
