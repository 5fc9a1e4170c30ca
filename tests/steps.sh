# shellcheck shell=bash
# What tests/run and tests/lint share: progress, programs, and the list of skipped checks.

skipped=()

step() { printf '\n== %s (at %dm%02ds)\n' "$*" $((SECONDS / 60)) $((SECONDS % 60)); }

usage() {
  sed -n '2,/^set/{/^#/s/^# \{0,1\}//p;}' "$1" >&2
  exit 2
}

fetch_programs() {
  step "programs"
  PATH=$PATH:$(tests/tools)
  python3 -c 'import yaml' 2>/dev/null || export PYTHONPATH=$PWD/target/tools/root/usr/lib/python3/dist-packages
}

# skip CHECK MISSING: lists the check as skipped, and fails. In CI, it exits instead.
skip() {
  if [ -n "${CI:-}" ]; then
    echo "$1: missing $2; CI is set, so no check may be skipped" >&2
    exit 1
  fi
  skipped+=("$1: missing $2")
  return 1
}

# needs CHECK PROGRAM...: succeeds if the programs exist, and otherwise skips the check.
needs() {
  local program missing=()
  for program in "${@:2}"; do command -v "$program" >/dev/null 2>&1 || missing+=("$program"); done
  ((${#missing[@]} == 0)) || skip "$1" "${missing[*]}"
}

# needs_python CHECK: the same for the version of Python that ruff.toml targets. macOS and RHEL 9 have an older one.
needs_python() {
  python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null || skip "$1" "Python 3.11 or later"
}

list_skipped() { ((${#skipped[@]} == 0)) || printf 'skipped %s\n' "${skipped[@]}"; }
