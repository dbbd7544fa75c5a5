#!/usr/bin/env bash
# version.sh VERSION EPOCH prints the Debian version for the output of "git describe". EPOCH is
# the time of the commit, which orders builds that have no tag.
#
#   v1.2.3                 1.2.3
#   v1.2.3-4-gabc          1.2.3+4.gabc
#   v1.2.3-rc.1            1.2.3~rc.1          "~" sorts before the release
#   v1.2.3-rc.1-4-gabc     1.2.3~rc.1+4.gabc
#   v1.2.3-dirty           1.2.3+0.dirty
#   abc                    0~20260102030405.abc
set -euo pipefail
version=$1 epoch=$2

if [[ $version != v[0-9]* ]]; then
	echo "0~$(date -u -d "@$epoch" +%Y%m%d%H%M%S).${version//-/.}"
	exit
fi
tag=${version#v} suffix=
if [[ $tag =~ ^(.*)-([0-9]+-g[0-9a-f]+(-dirty)?)$ ]]; then
	tag=${BASH_REMATCH[1]} suffix=+${BASH_REMATCH[2]}
elif [[ $tag == *-dirty ]]; then
	tag=${tag%-dirty} suffix=+0.dirty
fi
if [[ $tag =~ ^([^-+]*)-(.*)$ ]]; then
	tag="${BASH_REMATCH[1]}~${BASH_REMATCH[2]}"
fi
debian=$tag$suffix
echo "${debian//-/.}" # a hyphen would start a Debian revision
