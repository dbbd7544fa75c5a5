# Starts the agent. $first holds the settings that apply only to this start, and $token the join
# token. Both are kept in /run and deleted afterwards, so that they have no effect at a later boot.
dropin=/run/systemd/system/skein.service.d/first-start.conf
secrets=/run/skein-first-start
trap 'rm -rf "$dropin" "$secrets"; systemctl daemon-reload' EXIT
mkdir -p "${dropin%/*}"
printf '[Service]\nEnvironmentFile=-%s\n' "$secrets/settings" >"$dropin"
(
	umask 077
	mkdir -p "$secrets"
	printf %s "$token" >"$secrets/token"
	printf '%sSKEIN_TOKEN_FILE=%s\n' "$first" "$secrets/token" >"$secrets/settings"
)
since=$(date +%s)
systemctl enable --quiet --no-reload skein
systemctl daemon-reload
if ! timeout 120 systemctl restart skein 2>/dev/null; then
	systemctl stop skein
	journalctl --unit skein --identifier skeind --since "@$since" --lines 6 --output cat --no-pager >&2
	exit 1
fi
