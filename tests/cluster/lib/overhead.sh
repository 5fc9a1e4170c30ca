# Reboots a node of each role, and measures the overhead of each reboot.
ready_at() { # ready_at NODE OLD_BOOT_ID: prints the time in ms at which the API server first shows the node as Ready in another boot
  local state
  while :; do
    state=$(kube get node "$1" --request-timeout 2s \
      -o 'jsonpath={.status.nodeInfo.bootID} {.status.conditions[?(@.type=="Ready")].status}' 2>/dev/null) || state=
    if [[ $state == *' True' && $state != "$2 "* ]]; then date +%s%3N; return; fi
    sleep 0.5
  done
}
overhead() { # overhead START END READY: prints the command's time without the drain and the time from the request until Ready
  grep '^{' "$LAB_HOME/logs/said" | jq -rs --argjson total $(($2 - $1)) --argjson ready "$3" '
    def seconds: (. / 100 | round) / 10;
    . as $events | (map(select(.event == "planned"))[0].plan.steps | map(.kind)) as $kinds
    | ($events | map(select(.event == "step_ended") | {kind: $kinds[.step], took: .took_ms})) as $steps
    | ($steps | map(select(.kind == "drain").took) | add // 0) as $drain
    | ($ready - ($events | map(select(.event == "asked" and $kinds[.step] == "reboot"))[0].at)) as $down
    | "overhead \($total - $drain - $down | seconds) s (drain \($drain | seconds) s, Ready after \($down | seconds) s)",
      ($steps | map(select(.took >= 100) | "\(.kind) \(.took | seconds)") | "steps: " + join(", "))'
}

reboot_each_role() { # reboot_each_role FLAG...: sets $told to a summary
  local last follower node boots boot_id began ended times
  last=$(leader); follower=$([ "$last" = cp-1 ] && echo cp-2 || echo cp-1)
  told=
  for node in worker-1 $follower $last; do
    boots=$(boots "$node") boot_id=$(kube get node "$node" -o 'jsonpath={.status.nodeInfo.bootID}')
    ready_at "$node" "$boot_id" >"$LAB_HOME/logs/ready-at" &
    began=$(date +%s%3N)
    ends_with 0 pitstop reboot "$node" --yes --delete-emptydir-data -o json "$@"
    ended=$(date +%s%3N)
    times=$(overhead "$began" "$ended" "$(cat "$LAB_HOME/logs/ready-at")") || times='overhead unknown'
    echo "$node: $times; began at $began, Ready at $(cat "$LAB_HOME/logs/ready-at"), ended at $ended"
    is "boots of $node" "$(boots "$node")" $((boots + 1))
    in_service "$node"; unlocked
    told+="$node in $(((ended - began) / 1000)) s with ${times%%$'\n'*}, "
  done
  is 'healthy etcd members' "$(members)" "$CPS"
  told="${told%, } (the last was etcd's leader)"
}
