# shellcheck shell=bash
# Finds out which of the tools that the steps of scripts/test need are missing on this machine, and which packages have them.

have() { type "$@" >/dev/null 2>&1; }
works() { "$@" >/dev/null 2>&1; }

# A tool that Debian lacks, or has only in an old version, goes into TOOL-install in this folder.
prefixes=$(realpath -m "${CARGO_TARGET_DIR:-target}")
for tool in cargo-deny nextest go helm kubernetes mdbook old-python; do PATH+=:$prefixes/$tool-install/bin; done
# These replace an older version on the PATH.
for tool in python venv java npm; do PATH=$prefixes/$tool-install/bin:$PATH; done
# An ordinary user's PATH lacks the folder of dockerd and chroot.
PATH+=:/usr/sbin

# Prints why a tool can't be used here, or nothing if it can.
missing() { # TOOL
  case $1 in
  build | binaries) ;;
  rustfmt) works cargo fmt --version || echo "no rustfmt" ;;
  clippy) works clippy-driver --version || echo "no clippy" ;;
  python) works python3 -c 'import sys; assert sys.version_info >= (3, 14)' || echo "no Python 3.14" ;;
  # Debian has the module venv even without the package python3-venv, but not ensurepip.
  venv) works python3 -c 'import sys, ensurepip; assert sys.version_info >= (3, 14)' || echo "no Python 3.14 with venv" ;;
  old-python) works python3.11 -c 'import ensurepip' || echo "no Python 3.11 for old clients" ;;
  java) { have java mvn && works javac --release 25 --version; } || echo "no JDK 25 with Maven" ;;
  npm) { have npm && works node -e 'assert(parseInt(process.versions.node) >= 26)'; } || echo "no Node 26 with npm" ;;
  mdbook) have mdbook mdbook-mermaid || echo "no mdbook with mdbook-mermaid" ;;
  nextest) have cargo-nextest || echo "no cargo-nextest" ;;
  kubernetes) have etcd kube-apiserver kube-controller-manager kube-scheduler kubectl || echo "no Kubernetes control plane" ;;
  weed) [ -n "${WEED:-}" ] || have weed || have micromamba || echo "no SeaweedFS, and no micromamba to install it" ;;
  chromium) have "${CHROMIUM:-chromium}" || echo "no Chromium" ;;
  namespaces) { have nsenter && works unshare --map-root-user --net --mount ip link set lo up; } || echo "no user namespaces with ip" ;;
  root) [ "$EUID" = 0 ] || echo "no root" ;;
  tun) [ -w /dev/net/tun ] || echo "no access to /dev/net/tun" ;;
  fuse) { [ "$EUID" = 0 ] && [ -e /dev/fuse ]; } || echo "no root with /dev/fuse" ;;
  containers)
    works docker version || { echo "no Docker engine that this user can reach" && return; }
    works scripts/lib/compose version || echo "no docker compose"
    ;;
  *) have "$1" || echo "no $1" ;;
  esac
}

# The same for a list with commas, on one line.
missing_of() { # TOOL,...
  local tool reason reasons=''
  for tool in ${1//,/ }; do
    reason=$(missing "$tool")
    [ -z "$reason" ] || reasons+=${reasons:+, }$reason
  done
  echo "$reasons"
}

# Prints a line `INSTALLER PACKAGE...` for each part of a tool that is not installed. Fails for an unknown tool.
packages_of() { # TOOL
  local packages
  case $1 in
  busybox | chromium | curl | kcat | openssl | shellcheck | strace) packages="apt-get $1" ;;
  cc) packages="apt-get gcc libc6-dev" ;;
  cargo-deny) packages="micromamba cargo-deny" ;;
  go) packages="micromamba go-nocgo" ;;
  java) packages="micromamba openjdk=25 maven" ;;
  npm) packages="micromamba nodejs=26" ;;
  promtool) packages="apt-get prometheus" ;;
  syslog-ng) packages="apt-get syslog-ng-core syslog-ng-mod-http" ;;
  python | venv) packages="micromamba python=3.14" ;;
  clippy | rustfmt) packages="rustup $1" ;;
  helm) packages="micromamba kubernetes-helm" ;;
  kubernetes) packages="micromamba etcd kubernetes-server kubernetes-client" ;;
  mdbook) packages="micromamba mdbook=0.5 mdbook-mermaid" ;;
  old-python) packages="micromamba python=3.11" ;;
  nextest) packages="micromamba cargo-nextest" ;;
  nc) have nc.openbsd || echo apt-get netcat-openbsd ;;
  # These two can be installed and yet unusable.
  namespaces) have ip unshare nsenter || echo apt-get iproute2 util-linux ;;
  containers)
    have docker dockerd iptables || echo apt-get docker.io iptables
    works docker compose version || have docker-compose || echo apt-get docker-compose
    ;;
  # No package grants rights, and the steps make the other three.
  root | fuse | tun | build | binaries | weed) ;;
  *) return 1 ;;
  esac
  [ -z "${packages:-}" ] || [ -z "$(missing "$1")" ] || echo "$packages"
}
