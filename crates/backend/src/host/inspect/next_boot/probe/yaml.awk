# Prints a YAML or JSON file with its structure and its line numbers, but only the keys and values that the rules use.
# Any other key becomes k, and any other value a placeholder of its type. A syntax error stays one.

BEGIN {
  keys = values = "^$"
  if (format == "kubelet-config") {
    keys = "^[A-Za-z][A-Za-z0-9]*$"
    values = "^((cpu|memory)ManagerPolicy|clientCAFile|tls(Cert|PrivateKey)File|resolvConf|staticPodPath|containerRuntimeEndpoint|cgroupDriver)$"
  }
  if (format == "kubeconfig") {
    keys = "^(contexts?|clusters|users)$"
    values = "^(current-context|cluster|user|name|server|client-key|client-certificate(-data)?)$"
  }
  if (format == "manifest") {
    keys = "^(metadata|spec|containers|initContainers|command|args|volumeMounts|volumes|hostPath|subPath)$"
    values = "^(name|namespace|image|mountPath|path|type)$"
  }
  if (format == "network") {
    keys = "^(plugins|ipam)$"
    values = "^type$"
  }
}

function mask_value(text, is_quoted) {
  if (key == "command" || key == "args") return mask_argument(text)
  # Credentials in a URL, or the three ways in which base64 can encode a private key beside its certificate.
  if (text ~ "://.*@|[?]|UFJJVkFURSBL|BSSVZBVEUgS0|QUklWQVRFIEtF") return "x"
  if (key ~ values || tolower(text) ~ /^(true|false|null|~)?$/) return text
  if (text ~ /^-?[0-9][0-9.e+]*$/) return is_quoted && text + 0 ? "x" : "0"
  return text ~ /^[0-9][0-9.a-z]*[smh]$/ ? "1s" : "x"
}

function take(count, token) {
  token = substr(rest, 1, count)
  rest = substr(rest, count + 1)
  return token
}

# Takes the text up to the closing quote. If the line has none, the quote stays open.
function take_quoted(i, c) {
  for (i = 1; i <= length(rest); i++) {
    c = substr(rest, i, 1)
    if (quote == "\042" ? c == "\134" : substr(rest, i, 2) == "\047\047") {
      i++
    } else if (c == quote) {
      quote = ""
      return substr(take(i), 1, i - 1)
    }
  }
  return take(length(rest))
}

function take_plain(text) {
  text = rest
  if (match(text, depth > 0 ? ":([ \t]|$)|[ \t]#|[][{},]" : ":([ \t]|$)|[ \t]#")) text = substr(text, 1, RSTART - 1)
  sub(/[ \t]+$/, "", text)
  return take(length(text) ? length(text) : 1)
}

function take_scalar(mark, text) {
  mark = quote = is_quote(substr(rest, 1, 1)) ? take(1) : ""
  text = mark ? take_quoted() : take_plain()
  if (quote) return mark "x"

  if (rest ~ /^[ \t]*:/) {
    parent = column
    key = text ~ keys || text ~ values || text == "<<" ? text : "k"
    return mark key mark
  }
  if (mark == "" && depth == 0) continued = "plain"
  return mark mask_value(text, mark) mark
}

function take_token(c, name) {
  c = substr(rest, 1, 1)
  column = length($0) - length(rest)
  if (c == "#") return rest = ""
  if (column == 0 && rest ~ /^(---|[.][.][.])([ \t]|$)/) return take(3)
  if (rest ~ /^[-?]([ \t]|$)/) {
    parent = column
    return take(1)
  }
  if (c == "[" || c == "{") depth++
  if ((c == "]" || c == "}") && depth > 0) depth--
  if (index(" \t[]{},:", c)) return take(1)

  if (depth == 0 && match(rest, /^[|>][-+]?[1-9]?[-+]?([ \t]|$)/)) {
    continued = "block"
    return take(RLENGTH)
  }
  # A tag is dropped, and anchors are numbered.
  if (index("&*\041", c) && match(rest, "^[^] \t,}]+")) {
    name = substr(take(RLENGTH), 2)
    if (anchors[name] == "") anchors[name] = "a" (++anchor_count)
    return c == "\041" ? "" : c anchors[name]
  }
  return take_scalar()
}

{
  sub(/\r$/, "")
  if (NR == 1 && substr($0, 1, 3) == "\357\273\277") $0 = substr($0, 4)
  rest = $0
  line = match(rest, /^[ \t]+/) ? take(RLENGTH) : ""

  if (quote) {
    closing = quote
    take_quoted()
    line = line "x" (quote ? "" : closing)
  } else if (continued && length(line) > parent && rest ~ /^[^#]/) {
    # A key in the continuation of a plain value is the usual mistake of indentation.
    sub(/[ \t]#.*/, "", rest)
    line = line (continued == "plain" && rest ~ /:([ \t]|$)/ ? "k: x" : "x")
    rest = ""
  } else if (rest ~ /^[^#]/) {
    continued = ""
  }

  while (length(rest)) line = line take_token()
  print line
}
