# Reads systemd's description of a service, from systemctl show or from the debug output of systemd-analyze verify, and
# expands the variables of its command. With raw=1, it prints only that command, for use on the host.
#
# Sources: systemd.exec(5) and systemd.service(5).

# Splits text at blanks outside quotes. Returns the number of words.
function split_words(text, words, count, i, c, quote, is_open) {
  for (i = 1; i <= length(text); i++) {
    c = substr(text, i, 1)
    if (quote == "" && index(" \t\n", c)) {
      is_open = 0
      continue
    }
    if (is_open == 0) words[++count] = ""
    is_open = 1

    if (c == "\134") {
      words[count] = words[count] substr(text, ++i, 1)
    } else if (quote ? c == quote : is_quote(c)) {
      quote = quote ? "" : c
    } else {
      words[count] = words[count] c
    }
  }
  return count + 0
}

function assign(text) {
  variables[substr(text, 1, index(text, "=") - 1)] = substr(text, index(text, "=") + 1)
}

function report(kind, value) {
  if (raw == 0) print kind, value
}

function report_each(kind, text, words, count, i) {
  count = split(text, words, " ")
  for (i = 1; i <= count; i++) report(kind, words[i])
}

# Returns a value that starts in text. A backslash or an open quote continues it on the next line of the file.
function read_value(path, text, value, quote, is_plain, i, c) {
  for (i = 1; i <= length(text) || quote; i++) {
    c = substr(text, i, 1)
    if (c == "" || (c == "\134" && i == length(text))) {
      if ((getline text < path) <= 0) break
      sub(/\r$/, "", text)
      if (c == "") value = value " "
      i = 0
    } else if (c == "\134" && (quote == "" || substr(text, i + 1, 1) == quote)) {
      value = value substr(text, ++i, 1)
    } else if (quote ? c == quote : is_quote(c) && is_plain == 0) {
      quote = quote ? "" : c
    } else {
      value = value c
      if (quote == "") is_plain = 1
    }
  }
  sub(/[ \t]+$/, "", value)
  return value
}

function read_variables(path, text, name) {
  while ((getline text < path) > 0) {
    sub(/\r$/, "", text)
    if (match(text, /^[ \t]*[A-Za-z_][A-Za-z0-9_]*[ \t]*=[ \t]*/) == 0) continue
    name = substr(text, 1, RLENGTH)
    text = substr(text, RLENGTH + 1)
    gsub(/[ \t=]/, "", name)
    variables[name] = read_value(path, text)
  }
  close(path)
}

function add_argument(word) {
  if (raw) print word
  report("argument", argument_count++ ? mask_argument(word) : word)
}

function expand(word, words, count, i, done) {
  if (word ~ /^[$][A-Za-z_][A-Za-z0-9_]*$/) {
    count = split_words(variables[substr(word, 2)], words)
    for (i = 1; i <= count; i++) add_argument(words[i])
    return
  }
  while (match(word, /[$][{][A-Za-z0-9_]+[}]/)) {
    done = done substr(word, 1, RSTART - 1) variables[substr(word, RSTART + 2, RLENGTH - 3)]
    word = substr(word, RSTART + RLENGTH)
  }
  add_argument(done word)
}

# systemctl show prints the arguments without their quotes, so a stray word belongs to the value before it.
function read_shown_command(text, words, count, i) {
  text = substr(text, index(text, "argv[]=") + 7)
  count = split(substr(text, 1, index(text, " ; ignore_errors=") - 1), words, "[ ]")
  command_length = 0
  for (i = 1; i <= count; i++) {
    if (words[i] ~ /^[^-$]/ && command[command_length] ~ /^--.*=/) {
      command[command_length] = command[command_length] " " words[i]
    } else {
      command[++command_length] = words[i]
    }
  }
}

{
  value = $0
  sub(/^[^=:]*(=|: )/, "", value)
}

/^(FragmentPath|DropInPaths)=|^\t\t(Fragment|DropIn) Path: / { report_each("file", value) }
/^Requires=/ { report_each("requires", value) }
/^\t\tRequires: / { report("requires", $2) }
/^\t\tEnvironment: / { assign(value) }
/^Environment=/ { for (n = split_words(value, pairs); n > 0; n--) assign(pairs[n]) }
/^\t\tEnvironmentFile: / { sources[++source_count] = value }
/^EnvironmentFiles?=./ {
  sub(/ [(]ignore_errors=.*/, "", value)
  sources[++source_count] = ($0 ~ /=yes[)]$/ ? "-" : "") value
}
/^ExecStartPre=.* ignore_errors=no / { report("program", substr($2, 6)) }
/^ExecStart=./ { read_shown_command(value) }
/^\t\t-> / { section = $2 }
/^\t\t\tCommand Line: / { if (section == "ExecStart:") command_length = split_words(value, command) }
/^LoadState=bad-setting/ || $0 == "Unit " unit " has a bad unit file setting." { report("rejected", unit) }

END {
  for (n = 1; n <= source_count; n++) {
    report("variables", sources[n])
    sub(/^-/, "", sources[n])
    read_variables(sources[n])
  }
  for (name in variables) {
    if (toupper(name) ~ /^(PATH|HTTPS_PROXY)$/ && length(variables[name])) report("sets", toupper(name))
    if (name ~ /^ETCD_[A-Z_]*(FILE|DIR)$/) {
      setting = tolower(substr(name, 6))
      gsub(/_/, "-", setting)
      report("setting", mask_argument("--" setting "=" variables[name]))
    }
  }
  for (n = 1; n <= command_length; n++) expand(command[n])
}
