#!/usr/bin/env bash
# release.sh VERSION PACKAGES OUT collects the files of a release in OUT: the Linux packages and
# archives from the directory PACKAGES, a CLI-only archive for each platform, the install script,
# the release notes and SHA256SUMS. "make release" runs this script after "make package".
#
# If SIGNING_KEY names an SSH key, the script also writes SHA256SUMS.sig. The file is a private key,
# or the public half of a key that ssh-agent holds.
set -euo pipefail
export LC_ALL=C CGO_ENABLED=0 TZ=UTC
cd "$(dirname "$0")/../../.."
version=$1 packages=$2 out=$3
platforms=${CLI_PLATFORMS:-linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64 windows/arm64}
key=${SIGNING_KEY:-}
epoch=$(git log -1 --format=%ct 2>/dev/null || echo 0)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/out"

if [[ -n $key ]]; then
	# The message omits the value, which may be the key itself instead of its path.
	[[ -r $key && ! -d $key ]] || { echo 'SIGNING_KEY is not the path of a readable file' >&2; exit 1; }
	command -v ssh-keygen >/dev/null || { echo 'Signing requires ssh-keygen; install openssh-client' >&2; exit 1; }
fi

# The notes are the changelog's section for this version, without any prerelease suffix.
number=${version#v}
number=${number%%-*}
awk -v number="$number" '/^## / { found = $2 == number; next } found' CHANGELOG.md >"$work/out/NOTES.md"
[[ -s $work/out/NOTES.md ]] || { echo "CHANGELOG.md has no section for $number" >&2; exit 1; }

for platform in $platforms; do
	os=${platform%/*} arch=${platform#*/}
	name=skein-cli-${version#v}-$os-$arch
	dir=$work/$name
	mkdir -p "$dir/bin" "$dir/share/doc/skein"
	GOOS=$os GOARCH=$arch go build -trimpath -buildvcs=false -o "$dir/bin/" \
		-ldflags "-s -w -X github.com/skein-dev/skein/cli.version=$version" ./cli/skein
	cat NOTICE LICENSE >"$dir/share/doc/skein/copyright"
	chmod -R u=rwX,go=rX "$dir"
	find "$dir" -exec touch -d "@$epoch" {} +
	if [[ $os == windows ]]; then
		(cd "$work" && find "$name" -type f | sort | zip -q -X -@ "out/$name.zip")
	else
		tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner -cf - "$name" |
			gzip -9n >"$work/out/$name.tar.gz"
	fi
done

cp install.sh "$packages"/skein-"${version#v}"-*.tar.gz "$work/out/"
# Some hosting services replace "~" and "+" in file names, which would invalidate SHA256SUMS.
debian=$(bash agent/skeind/package/version.sh "$version" "$epoch")
for package in "$packages/skein_${debian}"_*.deb; do
	cp "$package" "$work/out/$(basename "$package" | tr '~+' '..')"
done
(cd "$work/out" && sha256sum -- * >"$work/SHA256SUMS")
mv "$work/SHA256SUMS" "$work/out/"
if [[ -n $key ]]; then
	# The namespace must match signatureNamespace in cli/internal/release.
	ssh-keygen -Y sign -n skein-release -f "$key" "$work/out/SHA256SUMS"
else
	echo 'The release is not signed, because SIGNING_KEY is not set.' >&2
fi
rm -rf "$out"
mv "$work/out" "$out"
ls "$out"
