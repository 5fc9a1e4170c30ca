# What both filters share: quoted text, and which arguments of a command may leave the host.
# \042 and \047 are the two quotes, and \134 is the backslash.

function is_quote(c) {
  return c == "\042" || c == "\047"
}

function is_used(flag, value) {
  if (value == "" || flag ~ /^--(hostname-override|node-ip|cloud-provider|cgroup-driver|fail-swap-on)$/) return 1
  if (flag ~ /^--(protect-kernel-defaults|(cpu|memory)-manager-policy|container-runtime-endpoint|feature-gates)$/) return 1
  return substr(value, 1, 1) == "/" && flag ~ /(file|config|conf|-key|certificate|authority|dir|path|^-c)$/
}

# Returns an argument, with x in place of a value that no rule uses. A value can follow its flag as a separate word.
function mask_argument(word, flag) {
  flag = open_flag
  open_flag = ""
  if (word ~ /^(--[a-z][a-z0-9_-]*|-[a-zA-Z])$/) return open_flag = word
  if (match(word, /^--[a-z][a-z0-9_-]*=/) == 0) return is_used(flag, word) ? word : "x"

  flag = substr(word, 1, RLENGTH - 1)
  return is_used(flag, substr(word, RLENGTH + 1)) ? word : flag "=x"
}
