# shellcheck shell=sh
# Answers queries of the form VERB:ARGUMENT about this host, and changes nothing.
# An answer is a line with @ and its query, followed by indented lines.
#
# No verb prints a configuration file. Each selects what the rules use, so that a secret stays on the host in any form.
# WORDS, YAML and SERVICE hold the awk programs of those names.
PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin:/opt/bin
limit=$(command -v timeout)
limit=${limit:+$limit -k 1 8}

describe() {
  stat -L -c "%f %s %Y %Z" -- "$1" 2>&1 && readlink -f -- "$1" && [ -f "$1" ] && [ -r "$1" ] && echo readable
}

# filter PATH COMMAND...: the status shows that the output is complete.
filter() {
  describe "$1" || return
  head -c 131072 -- "$1" | { shift; "$@"; }
  printf "\nstatus %s\n" $?
}

# Prints a service as the next boot loads it. NeedDaemonReload misses a file in a new place.
definition() {
  loaded=$(systemctl show -p LoadState,NeedDaemonReload,FragmentPath,DropInPaths,Requires,Environment,EnvironmentFiles,ExecStartPre,ExecStart -- "$1")
  for file in "/etc/systemd/system/$1" "/etc/systemd/system/$1.d"/*.conf "/usr/lib/systemd/system/$1.d"/*.conf; do
    case $loaded in
    *"${file#/usr}"*) ;;
    *) [ -f "$file" ] && loaded=NeedDaemonReload=yes ;;
    esac
  done
  case $loaded in
  *NeedDaemonReload=yes*) (cd / && SYSTEMD_LOG_LEVEL=debug $limit systemd-analyze verify --man=no -- "$1" 2>&1) ;;
  *) printf "%s\n" "$loaded" ;;
  esac
}

# A script with the name of a daemon may start that daemon, whatever its arguments.
is_binary() {
  head -c 4 -- "$1" | grep -q ELF
}

# validate UNIT PROGRAM FIRST LAST: runs the command of a service, with more arguments before and after its own.
validate() {
  definition "$1" | awk -v raw=1 "$WORDS $SERVICE" | {
    read -r program && [ "${program##*/}" = "$2" ] && is_binary "$program" || exit
    last=$4
    set -- ${3:+"$3"}
    while IFS= read -r word; do
      set -- "$@" "$word"
    done
    $limit "$program" "$@" $last 2>&1
    echo "status $?"
  }
}

# Prints UNIT COMMAND for what has run to its end in this boot, and runs again in the next.
boot_commands() {
  systemctl show --all -p Id,MainPID,ExecStartPre,ExecStart,WantedBy,RequiredBy,ExecMainStartTimestampMonotonic -- "*.service" |
    awk -v RS= -F "\n" '/By=[^\n]/ && /Monotonic=[1-9]/ {
      for (i = 1; i <= NF; i++) if ($i ~ /^Id=/) id = substr($i, 4)
      for (i = 1; i <= NF; i++) if ($i ~ /^ExecStartPre=/ || ($i ~ /^ExecStart=/ && /MainPID=0/)) print id, substr($i, index($i, "argv[]=") + 7)
    }'
}

# boot_actors PATTERN [WORD]: prints the units with a boot command or script that matches.
# With WORD, a binary counts too if it has that word and can control systemd.
boot_actors() {
  set -f
  boot_commands | while read -r unit line; do
    printf "%s\n" "$line" | grep -qE -- "$1" && echo "$unit"
    for file in $line; do
      case $file in
      /*.sh) ;;
      /*) [ -x "$file" ] || continue ;;
      *) continue ;;
      esac
      [ -f "$file" ] || continue
      grep -qIE -- "^[^#]*$1" "$file" && echo "$unit"
      [ -n "$2" ] && is_binary "$file" && grep -q "$2" "$file" && grep -qE "systemctl|systemd1" "$file" && echo "$unit"
    done
  done
}

process() {
  pid=$(pgrep -xo -- "$1") || pid=$1
  cat "/proc/$pid/stat" || return
  grep -E "^0::/.|name=systemd" "/proc/$pid/cgroup" | tr "\n" " "
  echo
  tr "\0\n" "\n " <"/proc/$pid/cmdline" | awk "$WORDS"' { print NR == 1 ? $1 : mask_argument($0) }'
}

fstab() {
  awk 'NF > 2 && /^[ \t]*[^# \t]/ {
    options = "defaults"
    for (i = split($4, all, ","); i > 0; i--) if (all[i] ~ /^(noauto|nofail|_netdev|loop|x-systemd.automount)$/) options = options "," all[i]
    print ($1 ~ "^(/[^/]|(PART)?(UUID|LABEL)=)" ? $1 : "x"), $2, $3, options
  }' /etc/fstab && echo "# complete"
}

# Prints what has changed after a time. Unlike the time of modification, this one cannot be preserved.
changes() {
  for root in /boot /boot/efi /etc; do
    [ -d $root ] || continue
    find $root/ -xdev -newerct "@$1" -printf "%y %Cs %p\n" || echo "partial $root"
  done | head -n 5000
}

answer() {
  case $1 in
  stat) describe "$2" ;;
  list) ls -1 -- "$2/" 2>&1 | head -n 200 ;;
  certificates) filter "$2" sed -n "/^-----BEGIN CERTIFICATE-----/,/^-----/p" ;;
  yaml | kubelet-config | kubeconfig | manifest | network) filter "$2" awk -v format="$1" "$WORDS $YAML" ;;
  match) grep -D skip -HoE -m 20 -- "${2%% *}" ${2#* } ;;
  host) date +%s; cat /proc/uptime /proc/sys/kernel/random/boot_id; uname -n; uname -r ;;
  changes) changes "$2" ;;
  default-kernel) $limit grubby --default-kernel ;;
  addresses) ip -o addr show scope global | head -n 100 ;;
  fstab) fstab ;;
  mounts) grep -vE " /run/|/pods/|/overlay2?/|/plugins/" /proc/self/mountinfo | sed -E "s/( - [^ ]+) .*/\1/" ;;
  space) $limit df -Pk "$2" && $limit df -Pi "$2" ;;
  units) set -f
    systemctl show --all -p Id,Type,RemainAfterExit,LoadState,ActiveState,UnitFileState,MainPID,ExecMainCode,FragmentPath,SourcePath,WantedBy,RequiredBy,TriggeredBy,UpheldBy,InactiveExitTimestampMonotonic,InactiveEnterTimestampMonotonic,ExecMainStartTimestampMonotonic,ExecMainExitTimestampMonotonic,ConditionTimestampMonotonic,FinishTimestampMonotonic -- $2 | grep -vE "=0?$" ;;
  service) definition "$2" | awk -v unit="$2" "$WORDS $SERVICE" ;;
  target) systemctl get-default ;;
  links) ls /etc/systemd/system/multi-user.target.wants /lib/systemd/system/multi-user.target.wants /usr/lib/systemd/system/multi-user.target.wants /run/systemd/generator*/multi-user.target.wants ;;
  starters) boot_actors "(start|--now)[^;&|#]* $2" kubelet ;;
  mentions) grep -rlsE -- "^[^#]*$2" /etc/systemd/system /etc/rc.local /etc/crontab /etc/cron.d /var/spool/cron; boot_actors "$2" ;;
  owners) for pid in $(pgrep -x -- "$2" | head -n 20); do
      grep -hE "^0::|name=systemd" "/proc/$pid/cgroup" | grep -oE "[^/]+[.]service$"
    done ;;
  process) process "$2" ;;
  program) command -v "$2" ;;
  key) $limit openssl pkey -passin pass: -pubout -in "$2"; echo "status $?" ;;
  url) curl -gks -o /dev/null -m 3 --noproxy "*" -- "$2/livez"; echo "status $?" ;;
  sshd) validate "$2" sshd -T | grep -E "^(listenaddress|status) " ;;
  ports) ss -ltn ;;
  images) { $limit ctr -n k8s.io images ls -q; echo "status $?"; } | grep -v "^sha256:" ;;
  containerd) validate "$2" containerd "" "config dump" |
    grep -E "^status |^ *\[[^@]*\]$|^ *(version|default_runtime_name|disabled_plugins|runtime_type|SystemdCgroup|BinaryName|bin_dirs?|conf_dir|sandbox|sandbox_image) =" ;;
  kubelet) validate "$2" kubelet --version |
    sed -nE "/^(Kubernetes|status) /p; s/.*kubelet flag.*(--[a-z][a-z0-9_-]*).*/rejected \1/p; s/.*(kubelet flag|unknown command).*/rejected/p" ;;
  gates) is_binary "${2#* }" && $limit "${2#* }" --config=/dev/null/none "--feature-gates=${2%% *}" 2>&1 | grep "failed to set feature gates" ;;
  esac
}

for query in "$@"; do
  printf "\n@%s\n" "$query"
  answer "${query%%:*}" "${query#*:}" 2>/dev/null </dev/null | sed "s/^/ /"
done
printf "\n@end:\n"
