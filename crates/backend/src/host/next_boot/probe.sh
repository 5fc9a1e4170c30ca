# shellcheck shell=sh
# Answers queries of the form VERB:ARGUMENT about this host, and changes nothing.
# An answer is a line with @ and its query, followed by indented lines.
#
# The lines are joined into one, because some login shells reject a quoted line break. For the same reason,
# the script has no exclamation mark.
PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin:/opt/bin
limit=$(command -v timeout)
limit=${limit:+$limit 5}

describe() {
  stat -L -c "%f %s %Y %Z" -- "$1" 2>&1 && readlink -f -- "$1"
}

# Private keys and passwords stay on the host.
content() {
  [ -f "$1" ] && [ -r "$1" ] && echo readable && head -c 131072 -- "$1" |
    sed -E "/^-----BEGIN .*PRIVATE KEY/,/^-----END /d; s/(client-key-data|token|password|secret): [A-Za-z0-9+=._/-]+ *\$/\1: x/"
}

# Copies containerd's settings, and adds a line after each runtime whose program does not exist.
check_programs() {
  while read -r line; do
    printf "%s\n" "$line"
    program=${line#BinaryName = ?}
    case $program in
    /*) [ -e "${program%?}" ] || echo "missing ${program%?}" ;;
    esac
  done
}

answer() {
  case $1 in
  stat) describe "$2" ;;
  read) describe "$2" && content "$2" ;;
  list) ls -1 -- "$2/" 2>&1 ;;
  text) [ -e "$2" ] && head -c 131072 -- "$2" ;;
  host) date +%s; cat /proc/uptime /proc/sys/kernel/random/boot_id; uname -n; uname -r ;;
  addresses) ip -o addr show scope global | head -n 100 ;;
  mounts) grep -vE " /run/|/pods/|/overlay2?/|/plugins/" /proc/self/mountinfo ;;
  space) $limit df -Pk "$2" && $limit df -Pi "$2" ;;
  units) set -f
    # shellcheck disable=SC2086
    systemctl show -p Id,LoadState,ActiveState,UnitFileState,MainPID,FragmentPath,SourcePath,DropInPaths,WantedBy,RequiredBy,TriggeredBy,UpheldBy,InactiveExitTimestampMonotonic,ExecMainStartTimestampMonotonic,ConditionTimestampMonotonic,FinishTimestampMonotonic -- $2 ;;
  target) systemctl get-default ;;
  links) ls /etc/systemd/system/multi-user.target.wants /lib/systemd/system/multi-user.target.wants /usr/lib/systemd/system/multi-user.target.wants /run/systemd/generator*/multi-user.target.wants ;;
  swapoff) grep -rlsE "^[^#]*swapoff" /etc/systemd/system /etc/rc.local /etc/crontab /etc/cron.d /var/spool/cron ;;
  process) pid=$(pgrep -xo "$2") && cat "/proc/$pid/stat" && tr "\0" "\n" <"/proc/$pid/cmdline" ;;
  program) command -v "$2" ;;
  key) $limit openssl pkey -passin pass: -pubout -in "$2"; echo "status $?" ;;
  url) curl -gks -o /dev/null -m 3 --noproxy "*" -- "$2/livez"; echo "status $?" ;;
  sshd) { $limit sshd -T; echo "status $?"; } | grep -E "^(port|status) " ;;
  ports) ss -ltn ;;
  images) $limit ctr -n k8s.io images ls -q | grep -v "^sha256:" ;;
  containerd) { eval "$limit $2 config dump"; echo "status $?"; } |
    grep -E "^status |^ *\[.*\.runtimes\.|^ *(root|default_runtime_name|disabled_plugins|SystemdCgroup|BinaryName|bin_dir|conf_dir|sandbox|sandbox_image) =" |
    check_programs ;;
  kubelet) { eval "$limit $2" 2>&1; echo "status $?"; } | grep -E "^(Kubernetes|status) |failed to parse kubelet flag|unknown command|failed to set feature gates" ;;
  esac
}

emit() {
  printf "\n@%s:%s\n" "$1" "$2"
  answer "$1" "$2" 2>/dev/null | sed "s/^/ /"
}

for query in "$@"; do
  emit "${query%%:*}" "${query#*:}"
  case $query in
  list:*) for file in "${query#*:}"/*; do
      [ -e "$file" ] && emit read "$file"
    done ;;
  esac
done
printf "\n@end:\n"
