# The rest of this script is the same for every finding.

START_S=${START_S:-60}  # for the first start
REQUEST_S=${REQUEST_S:-20}  # for one request
ATTEMPT_S=${ATTEMPT_S:-300}  # for all steps

# Verdicts

conclude() {  # STATUS LINE...
  [[ -s $state/missing ]] && set -- 125 "$(head -n 1 "$state/missing") is not on the PATH"
  printf '%s\n' "${@:2}" >"$state/verdict"
  echo "$1" >"$state/status"
  exit
}
cannot_tell() { conclude 125 "$@"; }
command_not_found_handle() { echo "$1" >>"$state/missing"; return 127; }
needs() {  # PROGRAM...
  local program
  for program; do type -P "$program" >/dev/null || cannot_tell "$program is not on the PATH"; done
}
within() {  # SECONDS COMMAND...: repeats the command until it succeeds
  local end=$((SECONDS + $1))
  until "${@:2}"; do
    [[ -s $state/missing ]] || ((SECONDS > end)) && return 1
    sleep 0.05
  done
}
note_time() { noted=$SECONDS; }
wait_until() { while ((SECONDS <= noted + $1)); do sleep 0.1; done; }  # SECONDS since then

# Nodes

launch() {  # NODE COMMAND...
  local started=$state/$1.$((++launches)).pid asked=
  (
    setsid "${tracer[@]}" "${become[@]}" "${@:2}" >>"$root/$1.log" 2>&1 &
    echo $! >"$started"
    wait $!
    status=$?
    [[ -e $state/$1.stopping ]] || is_struck "$1" && asked=asked
    echo "$1 $status $asked" >>"$state/exits"
    echo $status >"${started%.pid}.exit"
  ) 2>/dev/null &
  within "$START_S" test -s "$started"
}
as_server() { "${become[@]}" "$@"; }
leaders() { cat "$state/$1".*.pid 2>/dev/null; }
processes() { family $(leaders "$1"); }
family() {  # PID...: these processes, their sessions, and all descendants
  ps -e -o pid=,ppid=,sid=,stat= | awk -v leaders="$*" '
    BEGIN { split(leaders, list); for (i in list) ours[list[i]] }
    $4 !~ /^Z[^l]*$/ { parent[$1] = $2; if ($3 in ours) ours[$1] }
    END { for (pid in parent) for (up = pid; up in parent; up = parent[up]) if (up in ours) { print pid; break } }'
}
signal_nodes() {  # SIGNAL NODE...
  local node
  for node in "${@:2}"; do kill "-$1" $(processes "$node") 2>/dev/null; done
}
has_exited() { compgen -G "$state/$1.*.exit" >/dev/null; }
is_running() { leaders "$1" >/dev/null && ! has_exited "$1"; }
is_gone() {
  local file
  for file in "$state/$1".*.pid; do [[ ! -e $file || -e ${file%.pid}.exit ]] || return; done
}
are_dead() { ! ps -o stat= -p "$*" | grep -qv '^Z[^l]*$'; }
listens() { (: <>"/dev/tcp/${addresses[$1]/://}") 2>/dev/null; }
serves() { listens "$1" && healthy "$1" >"$state/health" 2>&1 & await_request; }
exited_or() { has_exited "$2" || "$@"; }

remove_node() {
  local pids
  signal_nodes STOP "$1"
  pids=$(processes "$1")
  [[ $pids ]] && kill -9 $pids 2>/dev/null && within 10 are_dead $pids
  within 10 is_gone "$1"
  rm -f "$state/$1".*.{pid,exit} "$state/$1.stopping"
  [[ $1 = "$traced" ]] && traced= && rm -f "$state/watching"
  return 0
}
kill_nodes() {
  local node
  for node; do check_exit "$node"; remove_node "$node"; done
}
stop_nodes() {  # with SIGTERM, and with SIGKILL after 10 s
  local node
  for node; do
    check_exit "$node"
    touch "$state/$node.stopping"
    is_running "$node" && kill $(leaders "$node") && within 10 is_gone "$node"
    remove_node "$node"
  done
}
start_nodes() {  # those that do not run
  local node tracer
  for node; do
    is_running "$node" && continue
    leaders "$node" >/dev/null && kill_nodes "$node"
    listens "$node" && cannot_tell "another program listens at ${addresses[$node]}; stop it first"
    tracer=()
    [[ $node = "$to_trace" ]] && begin_trace
    run_node "$node"
  done
  for node in "${nodes[@]}"; do  # a node may need all others before it serves
    leaders "$node" >/dev/null || { within 3 exited_or serves "$1"; return 0; }
  done
  await_nodes "$@"
  has_served=1
}
await_nodes() {
  local node limit=$START_S
  [[ $has_served ]] && limit=$RECOVERY_S
  for node; do
    within "$limit" has_settled "$node" || outage "$node" "does not serve after $limit s"
    check_exit "$node"
  done
}
has_settled() { exited_or serves "$1" || { is_struck "$1" && { within 3 exited_or serves "$1" || :; }; }; }
check_exit() {
  has_exited "$1" && ! is_struck "$1" || return 0
  check_symptom
  cannot_tell "$1 has exited with status $(cat "$state/$1".*.exit | xargs)" "$(last_lines "$1")"
}
check_nodes() {
  local node
  check_symptom
  for node in "${nodes[@]}"; do check_exit "$node"; done
}
outage() {  # NODE WHAT
  check_nodes
  [[ $symptom = outage ]] && has_triggered && conclude 1 "got: $1 $2" "$(last_lines "$1")"
  cannot_tell "$1 $2" "$(last_lines "$1")"
}
last_lines() { echo "its log ends with:"; tail -n 5 "$root/$1.log"; tail -n 2 "$state/health"; }

# Requests. Each runs in the background, so that it can be given up. The word after its `&` says which outcome
# it has had in the original run.

await_request() {  # [SECONDS]: returns the status of the last command in the background, or 124
  local request=$! status
  echo "$request $((SECONDS + ${1:-$REQUEST_S}))" >"$state/request"
  wait "$request" 2>/dev/null
  status=$?
  : >"$state/request"
  ((status == 127)) && cannot_tell "a request needs a program that is not on the PATH"
  ((status == 137)) && return 124
  return $status
}
end_overdue_request() {
  local request end
  read -r request end <"$state/request" && ((SECONDS > end)) && kill -9 $(family "$request")
} 2>/dev/null
succeeds() { await_request || refused; }
fails() {
  responds && deviates "a request has worked that failed in the original run"
}
responds() {
  await_request
  case $? in 0) return 0;; 124) ;; *) return 1;; esac
  [[ $symptom = outage ]] && has_triggered || deviates "a request has got no response"
  return 1
}
may_fail() {  # after one has hung, the others get little time
  await_request $patience
  case $? in 0) return 0;; 124) patience=1;; esac
  return 1
}
refused() {
  is_struck "$traced" && pass "got: the server has not acknowledged the change that met the failpoint"
  deviates "a step has failed that worked in the original run"
}
deviates() {
  [[ $symptom ]] && sleep 1  # a crash takes a moment
  check_nodes
  cannot_tell "$1"
}

padded() {  # TEXT, followed by $padding random characters
  printf %s "$1"
  ((padding)) && printf ' x%s' "$(od -An -vtx1 -N $((padding / 2)) /dev/urandom | tr -d ' \n')"
}
with_large_values() {  # runs its input, in which <large_5000> stands for 5000 bytes of x5000x5001x5002...
  local rest request= size short_form='<large_([1-9][0-9]*)>'
  rest=$(cat)
  while [[ $rest =~ $short_form ]]; do
    size=${BASH_REMATCH[1]}
    request+=${rest%%"<large_$size>"*}$({ printf x; seq -s x "$size" $((2 * size)); } 2>/dev/null | head -c "$size")
    rest=${rest#*"<large_$size>"}
  done
  eval "$request$rest"
}
acknowledged() { echo "$1" >>"$state/acknowledged"; }

# Expectations

reach_trigger() {  # [COMMAND...], which checks that the data are still right
  check_nodes
  (($#)) && ! within "$WAIT_S" "$@" && cannot_tell "the data are wrong or unreadable even before the trigger"
  triggered=1
}
has_triggered() { [[ $triggered ]] || grep -qE '\((INJECTED|DELAYED)' "$state/trace"; }
fail() {  # LINE...
  has_triggered && conclude 1 "$@"
  cannot_tell "the server has failed before the trigger of this bug" "$@"
}
pass() {  # LINE: but only if the nodes come up again, and complete a request
  check_symptom
  signal_nodes CONT "${nodes[@]}"
  is_struck "$traced" && kill_nodes "$traced"
  start_nodes "${nodes[@]}"
  within "$RECOVERY_S" completes_request || outage "${nodes[0]}" "completes no request after $RECOVERY_S s"
  check_nodes
  conclude 0 "$1"
}
completes_request() { probe >"$state/health" 2>&1 & await_request; }
look_at() { look "$1" >"$state/$2" 2>"$state/problem" & await_request; }  # NODE FILE
must_look_at() {
  within "$WAIT_S" look_at "$@" && return
  check_exit "$1"
  is_struck "$1" && pass "got: $1 serves no data after the failpoint, until it is restarted"
  cannot_tell "the data of $1 cannot be read:" "$(cat "$state/$2" "$state/problem")"
}
is_unchanged() { look_at "$1" got && cmp -s "$state/expected" "$state/got"; }
agree() { look_at "$1" expected && is_unchanged "$2"; }
shown() { if [[ -s $state/$1 ]]; then sed 's/^/    /' "$state/$1"; else echo "    (nothing)"; fi; }
compare() {  # HEADING HEADING
  local lines=("$1" "$(shown expected)" "$2" "$(shown got)")
  cmp -s "$state/expected" "$state/got" || fail "${lines[@]}"
  conclude 0 "${lines[@]}"
}
await_replicas() {
  local node
  for node in "${@:2}"; do within "$WAIT_S" agree "$1" "$node"; done
}
remember() { must_look_at "$1" expected; }
expect_unchanged() {
  within "$WAIT_S" is_unchanged "$1" || must_look_at "$1" got
  compare "before, $1 had:" "got:"
}
expect_agreement() {
  within "$WAIT_S" agree "$1" "$2" || { must_look_at "$1" expected; must_look_at "$2" got; }
  compare "$1 has:" "got at $2:"
}
missing() {
  local element
  while read -r element; do grep -qwFe "$element" "$state/got" || echo "$element"; done <"$state/acknowledged"
}
has_acknowledged() { [[ ! -s $state/acknowledged ]] || { look_at "$1" got && [[ ! $(missing) ]]; }; }
expect_acknowledged() {
  local lost count
  [[ -s $state/acknowledged ]] || cannot_tell "the server has acknowledged no element"
  must_look_at "$1" got
  lost=$(missing) count=$(wc -l <"$state/acknowledged")
  [[ $lost ]] && fail "got: of $count acknowledged elements, these are missing: ${lost//$'\n'/ }"
  conclude 0 "got: all $count acknowledged elements"
}
watch_for() {  # outage | response TEXT | log TEXT... | crash STATUS [TEXT...] | exit STATUS [TEXT...]
  symptom=$1 signs=("${@:2}")
}
logged() {  # NODE TEXT...: prints a line with the first text, if the node has logged them all
  local text lines
  for text in "${@:2}"; do
    lines+=("$(grep -rahsFe "$text" --include='*.log' "$root/$1.log" "$root/$1" | head -n 1)")
    [[ ${lines[-1]} ]] || return
  done
  echo "${lines[0]}"
}
seen_symptom() {  # an exit for which a signal or a failpoint has asked only counts if it is a crash
  local node status asked line
  case $symptom in
    response) grep -aFe "${signs[0]}" "$state/output";;
    log) for node in "${nodes[@]}"; do logged "$node" "${signs[@]}"; done;;
    crash | exit)
      while read -r node status asked; do
        [[ $status = "${signs[0]}" && ($symptom = crash || ! $asked) ]] || continue
        line=$(logged "$node" "${signs[@]:1}") && echo "$node has exited with status $status${line:+: $line}"
      done <"$state/exits";;
  esac
}
check_symptom() {
  local seen
  seen=$(seen_symptom)
  [[ $seen ]] && fail "got: ${seen%%$'\n'*}"
}
expect_no_symptom() {
  check_symptom
  sleep 1  # a crash takes a moment
  pass "got: no such failure, and the server completes a request afterwards"
}

# The failpoint. strace counts the calls of each thread, and their number varies between releases. So the
# first attempt only lists the calls that fit, and each further attempt injects the failure at one of them.

trace_next_start() {  # NODE CALLS PATTERN OCCURRENCE INJECTION [SIGNAL]
  needs strace
  strace -o /dev/null true || cannot_tell "strace does not work here; a container may forbid ptrace"
  to_trace=$1 calls=$2 injection=$5 signal=$6
  printf %s "$3" >"$state/pattern"
  echo "$4" >"$state/occurrence"
}
begin_trace() {
  traced=$to_trace to_trace=
  tracer=(strace -D -f -y -s 0 -A -o "$state/trace" -e signal=none -e "trace=$calls")
  [[ $call ]] || return
  tracer+=(-e "inject=$call:$injection:when=$when" ${path:+-P "$path"})
  touch "$state/watching"
  {
    while [[ -e $state/watching ]] && ! is_struck "$traced"; do sleep 0.02; done
    within 1 is_running "$traced"
    [[ -e $state/watching ]] && case $signal in
      KILL) kill -9 $(leaders "$traced") $(processes "$traced");;
      TERM) kill $(leaders "$traced");;
    esac
  } 2>/dev/null &
}
arm_failpoint() { wc -l <"$state/trace" >"$state/armed"; }
is_struck() { [[ $traced && $1 = "$traced" ]] && grep -qE '\((INJECTED|DELAYED)' "$state/trace"; }
await_failpoint() { [[ $traced ]] && within 1 is_struck "$traced" && [[ $signal ]] && within 10 has_exited "$traced"; }
fitting_calls() {  # CALL NUMBER [PATH], beginning near the original occurrence
  PATTERN=$(<"$state/pattern") awk -v armed="$(<"$state/armed")" -v wanted="$(<"$state/occurrence")" '
    $2 !~ /^[a-z0-9_]+\(/ { next }
    { call = $2; sub(/\(.*/, "", call); path = "" }
    call !~ /write|read/ && match($0, /"[^"]+"/) || match($0, /<[^>]+>/) { path = substr($0, RSTART + 1, RLENGTH - 2) }
    { of_all = ++count[$1, call]; of_path = ++count[$1, call, path] }
    NR > armed && $0 ~ ENVIRON["PATTERN"] {
      distance = (++fitting - wanted) ^ 2
      print (of_path > 1 ? distance : distance > 0), call, of_path, path
      print distance + 9, call, of_all
    }' "$state/trace" | sort -sn | cut -d ' ' -f 2- | awk '!seen[$0]++' | head -n 12
}
has_hit() {  # whether the first injection was at a call that fits
  PATTERN=$(<"$state/pattern") awk -v armed="$(<"$state/armed")" '
    !/resumed>/ { begun[$1] = $0 }
    /\((INJECTED|DELAYED)/ { hit = armed != "" && NR > armed && begun[$1] ~ ENVIRON["PATTERN"]; exit }
    END { exit !hit }' "$state/trace"
}

# Attempts

end_attempt() {  # a graceful stop lets a server remove its shared memory
  local node player
  read -r player <"$folder/player" || return
  kill -9 "$player"
  for node in "${nodes[@]}"; do is_running "$node" && kill $(leaders "$node"); done
  for node in "${nodes[@]}"; do within 2 is_gone "$node"; remove_node "$node"; done
  kill -9 -- "-$player"
  rm "$folder/player"
} 2>/dev/null
clean_up_afterwards() {  # in a process that outlives this script even if that is killed
  mkfifo "$folder/alive" || exit 125
  set -m
  {
    trap '' HUP INT TERM
    read -r _ <"$folder/alive"
    end_attempt
    rm -rf "$folder"
  } </dev/null &>/dev/null &
  cleaner=$!
  set +m
  exec 9>"$folder/alive"
  trap 'trap "" HUP INT TERM PIPE; exec 9>&-; wait "$cleaner"' EXIT
}
is_over() { end_overdue_request; ! kill -0 "$player" 2>/dev/null; }
attempt() {  # [CALL NUMBER [PATH]]: plays the steps on empty nodes, and sets $status
  local call=$1 when=$2 path=$3
  rm -rf "$root" "$state"
  mkdir -m 711 "$root" && mkdir "$state" && touch "$state"/{trace,armed,exits,health} || exit 125
  set -m
  (
    echo "$BASHPID" >"$folder/player"
    exec 9>&-
    set +m -o pipefail
    cd "$root" && client
    write_files
    [[ $become ]] && chown -R "$server_user" "$root"/*
    prepare || cannot_tell "the nodes could not be prepared"
    steps
  ) </dev/null >"$state/output" 2>&1 &
  player=$!
  disown
  set +m
  within "$ATTEMPT_S" is_over
  [[ -s $state/status ]] || (cannot_tell "the steps have not come to their end")
  status=$(<"$state/status") verdict=$(<"$state/verdict")
  output=$(tail -n 10 "$state/output" | cut -c -200)
  end_attempt
}
try_failpoints() {
  local candidates candidate call when path passed= undecided= are_names_random=
  mapfile -t candidates < <(fitting_calls)
  for candidate in "${candidates[@]}"; do
    read -r call when path <<<"$candidate"
    [[ $path && $are_names_random ]] && continue
    echo "injecting the failure at $call number $when ${path##*/}"
    attempt "$call" "$when" "$path"
    [[ $path ]] && ! grep -qFe "$path" "$state/trace" && are_names_random=1
    has_hit && case $status in 0) passed=$verdict;; 1) return;; *) undecided=$verdict;; esac
  done
  status=125 verdict=${undecided:-"the server has not made the call at which the failure belongs"} output=
  [[ $passed && ! $undecided ]] && status=0 verdict=$passed
}
relocate() {  # reads the first part again, with a folder, addresses and a password of its own
  local text password=${SERVER_PASSWORD:-$(od -An -tx1 -N16 /dev/urandom | tr -d ' \n')}
  [[ $folder$password =~ ^[-_./[:alnum:]]+$ ]] || { echo "TMPDIR or SERVER_PASSWORD has special characters"; exit 125; }
  text=$(<"$0")
  text=${text%$'\n# The rest of this script'*}
  text=${text//\/tmp\/finding\//$root/}
  text=${text//127.77.0./127.77.$((1 + RANDOM % 254)).}
  [[ $python && ! -x $python ]] && text=${text//"$python"/python3}
  if [[ $project && ! -d $project ]] && cp -r "$(dirname "$0")/description" "$folder/"; then
    text=${text//"$project/"/$folder/description/}
  fi
  eval "${text//THE_PASSWORD/$password}"
}
main() {
  local folder root state status verdict output player cleaner become=() launches=0 padding=0
  local traced= to_trace= signal= symptom= signs=() has_served= triggered= patience= noted=0
  hash setsid ps awk cmp mkfifo || exit 125
  umask 077
  export no_proxy='*'
  folder=$(mktemp -d) && chmod 711 "$folder" || exit 125
  root=$folder/nodes state=$folder/state
  trap 'rm -rf "$folder"' EXIT
  trap 'exit 130' HUP INT TERM PIPE
  relocate
  if ((EUID == 0)) && [[ $server_user != root ]]; then
    id "$server_user" &>/dev/null || server_user=nobody
    become=(setpriv --reuid "$server_user" --regid "$(id -g "$server_user")" --init-groups)
  fi
  clean_up_afterwards
  attempt
  [[ -e $state/pattern && $status = 0 ]] && try_failpoints
  {
    [[ $output ]] && printf 'the last responses:\n%s\n\n' "$output"
    printf '%s\n' "expected: $expected" "$verdict"
  } | tr -d '\000-\010\013-\037'
  case $status in
    0) echo "PASSED: the bug has not shown";;
    1) echo "FAILED: the bug is there";;
    *) echo "CANNOT TELL: ${verdict%%$'\n'*}";;
  esac
  exit "$status"
}
main
