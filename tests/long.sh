#!/usr/bin/env bash
# ./test --long list [--json]            names the long parts
# ./test --long paths                    prints the paths that each depends on, as git pathspecs
# ./test --long due REVISION [--json]    names those whose paths have changed since REVISION
# ./test --long [PART…]                  runs these parts, or all of them, which takes most of a day
# ./test --release list [--json]         names the steps of the release check
# ./test --release [STEP…]               builds once, and runs these steps or all of them, in about two hours
#
# A random part runs in rounds, each from a fresh seed. These variables change that:
#   RAROG_FIRST_SEED   runs one round, from this seed
#   RAROG_COUNT        the size of a round
#   RAROG_MINUTES      repeats the rounds of each part for this long
#
# Exits with 1 if something failed, and with 3 if something was skipped. The parts are in tests/long/parts.sh.
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/needs.sh
export NEXTEST_PROFILE=long

parts=() steps=()
declare -A purposes paths counts step_counts step_minutes

# part NAME PURPOSE PATH…: declares a part, and the git pathspecs of its subject.
part() {
    parts+=("$1")
    purposes[$1]=$2
    paths[$1]=${*:3}
}

# random_part NAME COUNT PURPOSE PATH…: declares a part that takes a seed. In its purpose, N stands for the count.
random_part() {
    part "$1" "${@:3}"
    counts[$1]=$2
}

# step PART [MINUTES COUNT]: adds a part to the release check. A random one repeats rounds of this size for this long.
step() {
    steps+=("$1")
    [ $# -eq 1 ] || step_minutes[$1]=$2 step_counts[$1]=$3
}

. tests/long/parts.sh
. tests/long/release.sh

refuse() {
    echo "$1" >&2
    exit 2
}

count_of() { echo "${RAROG_COUNT:-${step_counts[$1]-${counts[$1]-}}}"; }
minutes_of() { echo "${RAROG_MINUTES:-${step_minutes[$1]-0}}"; }

# Reads lines that start with a name, and prints a table or, with --json, an array of the names.
print_list() {
    local name text names=
    while read -r name text; do
        names+=,\"$name\"
        [ "$1" = --json ] || printf '%-20s%s\n' "$name" "$text"
    done
    [ "$1" != --json ] || echo "[${names#,}]"
}

describe() {
    local name time
    for name in "$@"; do
        time=
        [ "$(minutes_of "$name")" = 0 ] || [ -z "${counts[$name]-}" ] || time="for $(minutes_of "$name") min, rounds of "
        echo "$name $time${purposes[$name]/#N /$(count_of "$name") }"
    done
}

# Prints each part whose paths differ between a commit and the working tree, with the first of the files.
due_since() {
    local name pathspecs changed files more
    for name in "${parts[@]}"; do
        read -ra pathspecs <<< "${paths[$name]}"
        changed=$(git diff --name-only --no-renames "$1" -- "${pathspecs[@]}" &&
            git ls-files --others --exclude-standard -- "${pathspecs[@]}")
        [ -n "$changed" ] || continue
        mapfile -t files <<< "$changed"
        more=
        [ ${#files[@]} -eq 1 ] || more=" and $((${#files[@]} - 1)) more"
        echo "$name ${files[0]}$more"
    done
}

# Runs a command that stops at its first error, and sets `result`. As the condition of `if` or `||`, it would continue.
attempt() {
    : > "$RAROG_SKIPPED"
    set +e
    (
        set -e
        "$@"
    )
    local status=$?
    set -e
    if [ "$status" -ne 0 ]; then
        result=FAILED
    elif [ -s "$RAROG_SKIPPED" ]; then
        result="SKIPPED: $(sed 's/^skipped: [^:]*: //; q' "$RAROG_SKIPPED")"
    else
        result=passed
    fi
}

# Runs rounds of a random part until one does not pass, or less than half of the time of one is left.
run_rounds() {
    local name=$1 start=$SECONDS rounds=0 count seconds seed spent again
    count=$(count_of "$name")
    seconds=$((60 * $(minutes_of "$name")))
    while true; do
        seed=${RAROG_FIRST_SEED:-$((SRANDOM % 1000000000 + 1))}
        again="RAROG_FIRST_SEED=$seed RAROG_COUNT=$count ./test --long $name"
        echo "round $((++rounds)): $again"
        RAROG_FIRST_SEED=$seed PROPTEST_RNG_SEED=$seed attempt run_part "$name" "$count"
        spent=$((SECONDS - start))
        [ "$result" = passed ] && [ -z "${RAROG_FIRST_SEED-}" ] && ((spent + spent / rounds / 2 < seconds)) || break
    done
    case "$result" in
        FAILED) result="FAILED: $again" ;;
        passed) if ((rounds == 1)); then result="passed, seed $seed"; else result="passed, $rounds rounds"; fi ;;
    esac
}

# Runs every part, also after a failure, prints a summary and exits.
run_all() {
    local name start result summary=() is_built=yes status=0
    RAROG_SKIPPED=$(mktemp)
    export RAROG_SKIPPED
    trap 'rm -f "$RAROG_SKIPPED"' EXIT
    for name in "$@"; do
        printf '\n== %s\n' "$name"
        start=$SECONDS
        if [ -z "$is_built" ]; then
            result="SKIPPED: the build failed"
        elif [ -n "${counts[$name]-}" ]; then
            run_rounds "$name"
        else
            attempt run_part "$name"
        fi
        [ "$name $result" != "build FAILED" ] || is_built=
        case "$result" in
            FAILED*) status=1 ;;
            SKIPPED*) [ "$status" -eq 1 ] || status=3 ;;
        esac
        summary+=("$(printf '%-20s%6d s  %s' "$name" $((SECONDS - start)) "$result")")
    done
    printf '\n'
    printf '%s\n' "${summary[@]}"
    printf '%-20s%6d s\n' total "$SECONDS"
    exit "$status"
}

for variable in RAROG_FIRST_SEED RAROG_COUNT RAROG_MINUTES; do
    [[ ${!variable-0} =~ ^(0|[1-9][0-9]*)$ ]] || refuse "$variable=${!variable} is not a whole number"
done
[ "${RAROG_COUNT-}" != 0 ] || refuse "RAROG_COUNT=0 would test nothing"
[ -z "${RAROG_SEED-}" ] || refuse "RAROG_SEED would replace all cases with one; unset it, or use RAROG_FIRST_SEED and RAROG_COUNT"

if [ "${1-}" = --release ]; then
    shift
    mode=--release noun=step names=(build "${steps[@]}")
else
    mode=--long noun=part names=("${parts[@]}")
    step_counts=() step_minutes=()
fi

case "$mode ${1-}" in
    *" -h" | *" --help")
        sed -n '2,/^set /s/^# \{0,1\}//p' tests/long.sh
        exit
        ;;
    *" list")
        [[ ${*:2} =~ ^(--json)?$ ]] || refuse "usage: ./test $mode list [--json]"
        describe "${names[@]}" | print_list "${2-}"
        exit
        ;;
    "--long paths")
        for name in "${parts[@]}"; do echo "$name ${paths[$name]}"; done | print_list ""
        exit
        ;;
    "--long due")
        [[ $# -ge 2 && $2 != -* && ${*:3} =~ ^(--json)?$ ]] || refuse "usage: ./test --long due REVISION [--json]"
        commit=$(git rev-parse --quiet --verify --end-of-options "$2^{commit}") ||
            refuse "'$2' is not a commit of this repository; in a shallow clone, fetch it first"
        # What has changed only in that revision is not a change of this checkout.
        due_since "$(git merge-base "$commit" HEAD || echo "$commit")" | print_list "${3-}"
        exit
        ;;
esac

for name in "$@"; do
    [[ $name != *" "* && " ${names[*]} " = *" $name "* ]] || refuse "unknown $noun '$name'; ./test $mode list names them"
done
[ $# -gt 0 ] || set -- "${names[@]}"
[ "$mode" = --long ] || [ "$1" = build ] || set -- build "$@"

# Any installation makes Cargo rebuild tests, so all of them precede the build.
if [[ " $* " =~ \ (build|instructions|growth|spellings)\  ]]; then
    plan_programs valgrind
fi
install_what_is_missing
run_all "$@"
