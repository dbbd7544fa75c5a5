# shellcheck shell=sh
# This script runs on the remote host. ssh.go appends the call of send, and defines the exit codes.

# state prints a checksum that differs after any file was written, created, renamed or removed.
state() {
	find . -exec stat -c '%i %s %z %n' {} + 2>/dev/null | cksum
}

# send writes a header line and an archive of a directory to standard output.
send() {
	cd "$1" || exit 71
	unset TAR_OPTIONS
	for program in tar find cksum; do
		command -v "$program" >/dev/null || exit 72
	done
	stat -c %z . >/dev/null || exit 72
	if tar --version 2>/dev/null | grep -q 'GNU tar'; then
		flavor=gnu
		set -- --format=posix --sparse --xattrs --xattrs-include='*' --warning=no-file-ignored
	else
		flavor=other
		set --
	fi
	before=$(state)
	printf '\nskein-import %s %s\n' "$flavor" "$(du -sk . 2>/dev/null | cut -f1)"
	tar -c -f - "$@" .
	status=$?
	[ "$(state)" = "$before" ] || exit 74
	[ "$status" = 0 ] || exit 73
}

