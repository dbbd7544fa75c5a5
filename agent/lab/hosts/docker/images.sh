#!/usr/bin/env bash
# images.sh IMAGES TRAEFIK CADDY DIR writes the storage of a registry to DIR, with the images of the
# tests' projects. PostgreSQL, Redis, nginx and Python come from the archives in IMAGES. Each test
# copies the images several times, so they contain only BusyBox, the program and its libraries.
set -euo pipefail
images=$(realpath "$1") traefik=$(realpath "$2") caddy=$(realpath "$3") out=$(realpath -m "$4")
cd "$(dirname "$0")"
stamp=$(cat images.sh postgres-entrypoint testdata/*/* "$images/made" "$traefik" "$caddy" | cksum)
[[ $(cat "$out/.made" 2>/dev/null) != "$stamp" ]] || exit 0
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
store=$work/registry/docker/registry/v2
arch=$(dpkg --print-architecture)
umask 022

# extract LAYER PATH... copies files from Debian to a layer, with the libraries that they need.
extract() {
	mkdir "$work/debian/layer"
	# shellcheck disable=SC2016
	chroot "$work/debian" sh -c 'cp -RL --parents $* $(ldd $* 2>&1 | grep "(0x" | grep -o "/[^ ]*" | sort -u) /layer' sh "${@:2}"
	mv "$work/debian/layer" "$work/$1"
}

# link PATH DIGEST makes a blob part of a repository.
link() {
	mkdir -p "$store/repositories/$1"
	printf %s "$2" >"$store/repositories/$1/link"
}

# blob PATH TYPE FILE stores a file, links it below PATH, and prints its descriptor.
blob() {
	local sum
	sum=$(sha256sum <"$3" | cut -d' ' -f1)
	install -D -m 644 "$3" "$store/blobs/sha256/${sum:0:2}/$sum/data"
	link "$1/sha256/$sum" "sha256:$sum"
	echo "{\"mediaType\": \"application/vnd.docker.$2\", \"digest\": \"sha256:$sum\", \"size\": $(stat -c %s "$3")}"
}

# publish NAME:TAG CONFIG LAYER... stores an image behind a manifest list, as public registries do.
publish() {
	local name=${1%:*} tag=${1#*:} config=$2 layer diffs=() layers=() descriptor
	for layer in "${@:3}"; do
		if [[ ! -e $work/$layer.tar ]]; then
			tar -C "$work/$layer" --sort=name --numeric-owner --mtime=@0 -cf "$work/$layer.tar" .
			gzip -1nk "$work/$layer.tar"
		fi
		diffs+=("sha256:$(sha256sum <"$work/$layer.tar" | cut -d' ' -f1)")
		layers+=("$(blob "$name/_layers" image.rootfs.diff.tar.gzip "$work/$layer.tar.gz")")
	done

	jq -n --argjson config "$config" --arg arch "$arch" --args '{
		architecture: $arch, os: "linux", created: "2026-01-01T00:00:00Z", config: $config,
		rootfs: {type: "layers", diff_ids: $ARGS.positional},
		history: [$ARGS.positional[] | {created: "2026-01-01T00:00:00Z"}]}' "${diffs[@]}" >"$work/json"
	descriptor=$(blob "$name/_layers" container.image.v1+json "$work/json")

	jq -n --argjson config "$descriptor" --jsonargs '{
		schemaVersion: 2, mediaType: "application/vnd.docker.distribution.manifest.v2+json",
		config: $config, layers: $ARGS.positional}' "${layers[@]}" >"$work/json"
	descriptor=$(blob "$name/_manifests/revisions" distribution.manifest.v2+json "$work/json")

	jq --arg arch "$arch" '{
		schemaVersion: 2, mediaType: "application/vnd.docker.distribution.manifest.list.v2+json",
		manifests: [. + {platform: {architecture: $arch, os: "linux"}}]}' <<<"$descriptor" >"$work/json"
	descriptor=$(blob "$name/_manifests/revisions" distribution.manifest.list.v2+json "$work/json")
	link "$name/_manifests/tags/$tag/current" "$(jq -r .digest <<<"$descriptor")"
}

mkdir "$work/debian"
for layer in redis:base redis:redis patroni:patroni postgres:postgres nginx:nginx; do
	tar -xOf "$images/${layer%:*}.tar" "./${layer#*:}.tar" | tar -x -C "$work/debian" --exclude='libLLVM*'
done

install -D "$(command -v busybox)" "$work/base/bin/busybox"
chroot "$work/base" /bin/busybox --install -s /bin
install -d -m 1777 "$work/base/tmp"
mkdir "$work/base/etc"
printf 'root:x:0:0::/:/bin/sh\npostgres:x:999:999::/:/bin/sh\n' >"$work/base/etc/passwd"
printf 'root:x:0:\npostgres:x:999:\n' >"$work/base/etc/group"
publish busybox:latest '{"Cmd": ["sh"]}' base

extract redis /usr/bin/redis-{server,cli}
install -d -o 998 -g 998 "$work/redis/data"
publish redis:latest '{"Cmd": ["redis-server", "--protected-mode", "no"], "User": "998:998", "WorkingDir": "/data",
	"Volumes": {"/data": {}}, "ExposedPorts": {"6379/tcp": {}}}' base redis

postgres=/usr/lib/postgresql/$(ls "$work/debian/usr/lib/postgresql")
extract postgres "$postgres"/{bin/{postgres,initdb,psql,pg_isready,pg_amcheck},lib/{plpgsql,dict_snowball,amcheck}.so} /usr/share/{postgresql,zoneinfo/UTC}
install -D -t "$work/postgres/bin" postgres-entrypoint
install -d -o 999 -g 999 "$work/postgres/var/run/postgresql"
publish postgres:latest '{"Cmd": ["postgres-entrypoint"], "Env": ["PATH='"$postgres"'/bin:/bin", "PGDATA=/var/lib/postgresql/data"],
	"Volumes": {"/var/lib/postgresql/data": {}}, "ExposedPorts": {"5432/tcp": {}}, "StopSignal": "SIGINT"}' base postgres

# The patterns are expanded in Debian. They name the modules whose libraries are needed.
extract python /usr/bin/python3 '/usr/lib/python3.*' '/usr/lib/python3.*/lib-dynload/_sqlite3.*' \
	/usr/lib/python3/dist-packages/psycopg2 '/usr/lib/python3/dist-packages/psycopg2/_psycopg.*'
publish python:latest '{"Cmd": ["python3"], "Env": ["PATH=/usr/bin:/bin"]}' base python

install --strip "$traefik" "$work/debian/usr/bin/traefik"
extract traefik /usr/bin/{traefik,true} # Traefik needs the dynamic loader, but ldd omits it
publish traefik:latest '{"Entrypoint": ["traefik"], "ExposedPorts": {"80/tcp": {}}}' base traefik

install "$caddy" "$work/debian/usr/bin/caddy"
extract caddy /usr/bin/{caddy,true}
publish caddy:latest '{"Entrypoint": ["caddy"], "ExposedPorts": {"80/tcp": {}}}' base caddy

extract nginx /usr/sbin/nginx
install -d "$work/nginx/var/lib/nginx" "$work/nginx/var/log/nginx" "$work/nginx/run"
publish nginx:latest '{"Cmd": ["nginx", "-g", "daemon off;"], "ExposedPorts": {"80/tcp": {}}, "StopSignal": "SIGQUIT"}' base nginx

CGO_ENABLED=0 go build -ldflags '-s -w' -o "$work/reach/bin/reach" ./testdata/reach
publish reach:latest '{"Entrypoint": ["reach"]}' base reach

CGO_ENABLED=0 go build -ldflags '-s -w' -o "$work/app/bin/app" ./testdata/app
for name in app shop notes; do
	volumes='{"/var/spool/app": {}}'
	[[ $name != app ]] || volumes=null
	for tag in latest 1 2 3 bad; do
		install -D -m 644 /dev/stdin "$work/version-$tag/etc/version" <<<"${tag/latest/1}"
		publish "$name:$tag" '{"Cmd": ["app"], "ExposedPorts": {"8080/tcp": {}}, "Volumes": '"$volumes}" base app "version-$tag"
	done
done

echo "$stamp" >"$work/registry/.made"
rm -rf "$out"
mv "$work/registry" "$out"
