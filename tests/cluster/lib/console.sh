# Drives the console by keys, in tmux.
host_packages

terminal() { tmux -S "$LAB_HOME/tmux.socket" "$@"; }
shows() { terminal capture-pane -p | grep -Eq -- "$1"; }
press() { # press KEYS PATTERN: once the screen matches. A dialog ignores keys for a moment after it opens.
  local is_shown=; wait_for 180 shows "$2" && is_shown=yes
  sleep 2; terminal capture-pane -p
  [ "$is_shown" ] || fail "the console does not show: $2"
  terminal send-keys "$1"
}
open_console() { # open_console COLUMNS ROWS STATE ARGUMENTS...: the session ends by itself if the scenario fails
  terminal kill-server 2>/dev/null || :
  enter env LANG=C.UTF-8 XDG_STATE_HOME="$LAB_HOME/home/$3" tmux -S "$LAB_HOME/tmux.socket" -f /dev/null new-session -d -x "$1" -y "$2" \
    timeout --foreground 15m pitstop "${@:4}"
}

reach_reboot_prompt() { # reach_reboot_prompt NODE: opens a console, and confirms each step of a control-plane reboot before the request
  rm -rf "$LAB_HOME/home/console"
  open_console 80 24 console
  press ":reboot $1" 'can lose 1'
  terminal send-keys Enter
  press "$1" 'checks passed|This drain will finish|not checked for replacement pods'
  terminal send-keys Enter
  press y 'y snapshot'
  press y 'y cordon'
  press y 'y drain'
  await 180 shows 'R reboot now'
}
finish_reboot() { # finish_reboot [RESULT]: RESULT is the pattern of the last screen
  press R 'R reboot now'
  press y 'y uncordon'
  press q "${1:-reboot done in}"
}

finds_cause() { # finds_cause NODE BANNER CAUSE: within 60s of the host's response, the banner matches and `!` shows the cause
  local answered
  await 120 eval "! reachable $1"
  await 180 reachable "$1"
  answered=$SECONDS
  press '!' "$2"
  press v "$3"
  echo "found '$3' after $((SECONDS - answered))s"
  ((SECONDS - answered <= 60)) || fail 'the cause took more than 60s to appear'
  press q 'Most relevant|log is empty'
  terminal send-keys q
}
