# Usage: sh tree.sh full|changes, as root, in an empty directory.
#
# The archives next to this script were written by archive.Write of release c7227f7: full.tar.zst
# and full.index (ID "full") after "tree.sh full", and changes.tar.zst (ID "changes") on top of them
# after "tree.sh changes".
set -eu
umask 022
nl='
'
case $1 in
full)
	mkdir pgdata gone "$(printf 'caf\351')"
	echo 17 >pgdata/PG_VERSION
	echo old >gone/file
	echo old >edited
	echo backslash >'back\slash'
	echo newline >"new${nl}line"
	echo latin >"$(printf 'caf\351')/file"
	echo future >future
	ln pgdata/PG_VERSION hardlink
	ln -s pgdata symlink
	printf data | dd of=sparse bs=1M seek=2 status=none
	truncate -s 4M sparse
	chgrp -hR 999 .
	chmod 2777 .
	chmod 00700 pgdata
	;;
changes)
	rm -r gone 'back\slash' "new${nl}line"
	echo new >edited
	echo added >added
	;;
esac
find . -exec touch -hd @1700000000.5 {} +
touch -d @13000000000 future
