#!/usr/bin/env bash
# run.sh PATTERN [FLAG…] runs the lab tests that match PATTERN, several at a time, because a lab
# test mostly waits. Each test has its own process, lab name and network namespace, so the tests
# can publish the same ports. The flags are passed to each test. The tests in alone.txt run last,
# one at a time.
#
# JOBS is the number of tests that run at once. PART=K/N selects every Nth test, starting at the
# Kth. If PASSED names a directory, the script records each test that passes there, and skips the
# tests that are already recorded. TAGS replaces the build tag "lab". VERBOSE=1 also prints the
# output of tests that pass. SKIP is a pattern of tests to leave out.
set -euo pipefail
cd "$(dirname "$0")"
pattern=$1
shift
part=${PART:-1/1}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
passed=${PASSED:-$work/passed}
mkdir -p "$passed"
go mod download # some tests build programs, and their namespaces have no network
go test -c -vet=off -ldflags '-s -w' -tags "${TAGS:-lab}" -o "$work/test" .

# run TEST FLAG… runs one test, and prints its output if it fails.
run() {
	local test=$1 log=$work/$1.log
	shift
	[[ ! -e $passed/$test ]] || { echo "--- PASS: $test (earlier run)"; return; }
	if SKEIN_LAB_NAME=${SKEIN_LAB_NAME:-acc}$SLOT bash ../../../.ci/offline \
		"$work/test" -test.v -test.timeout 40m -test.run "^$test\$" "$@" >"$log" 2>&1 </dev/null; then
		touch "$passed/$test"
		if [[ -n ${VERBOSE:-} ]]; then flock "$work" cat "$log"; else grep '^--- ' "$log"; fi
	else
		flock "$work" cat "$log"
	fi
}
export -f run
export work passed

# run_all JOBS FLAG… runs the tests that standard input names.
run_all() { xargs -r -P "$1" --process-slot-var SLOT -I{} bash -c 'run "$@"' run {} "${@:2}"; }

"$work/test" -test.list "$pattern" | grep '^Test' | grep -vE "${SKIP:-^$}" | sed -n "${part%/*}~${part#*/}p" >"$work/tests"
grep '^Test' alone.txt >"$work/alone"
run_all "${JOBS:-3}" "$@" < <(grep -vxEf "$work/alone" "$work/tests")
run_all 1 "$@" < <(grep -xEf "$work/alone" "$work/tests")

# cause TEST prints the last messages of a failed test. The state of its lab follows them, and would
# otherwise fill the end of the output.
cause() { sed '/: state of the lab:$/,$d' "$work/$1.log" | tail -n 12 | cut -c 1-400; }

failed=0
while read -r test; do
	[[ ! -e $passed/$test ]] || continue
	echo "FAIL: $test"
	cause "$test"
	failed=$((failed + 1))
done <"$work/tests"
echo "$(($(wc -l <"$work/tests") - failed)) passed, $failed failed"
((failed == 0))
