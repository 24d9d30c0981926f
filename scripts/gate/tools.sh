# shellcheck shell=bash
# Finds out which of the tools that the steps of scripts/test need are missing on this machine.

have() { command -v "$1" >/dev/null; }
works() { "$@" >/dev/null 2>&1; }

# Prints why a tool can't be used here, or nothing if it can.
missing() { # TOOL
  case $1 in
  build | binaries) ;;
  rustfmt) works cargo fmt --version || echo "no rustfmt" ;;
  clippy) works clippy-driver --version || echo "no clippy" ;;
  python) works python3 -c 'import sys; assert sys.version_info >= (3, 11)' || echo "no Python 3.11" ;;
  # Debian has the module venv even without the package python3-venv, but not ensurepip.
  venv) works python3 -c 'import sys, ensurepip; assert sys.version_info >= (3, 11)' || echo "no Python 3.11 with venv" ;;
  java) { have java && have javac && have mvn; } || echo "no JDK with Maven" ;;
  weed) [ -n "${WEED:-}" ] || have weed || have micromamba || echo "no SeaweedFS, and no micromamba to install it" ;;
  chromium) have "${CHROMIUM:-chromium}" || echo "no Chromium" ;;
  namespaces) { have nsenter && works unshare --map-root-user --net --mount ip link set lo up; } || echo "no user namespaces with ip" ;;
  fuse) { [ "$EUID" = 0 ] && [ -e /dev/fuse ]; } || echo "no root with /dev/fuse" ;;
  containers)
    works docker version || { echo "no Docker engine" && return; }
    works scripts/lib/compose version || { echo "no docker compose" && return; }
    [ -n "${IMAGE_WITH_LIBRARIES:-}" ] || works scripts/lib/release-target static || echo "no musl target"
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
