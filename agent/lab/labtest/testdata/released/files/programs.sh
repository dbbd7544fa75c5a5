# Pushes the application images that the command lines name. Run it after prepare.sh.
set -euo pipefail
root=$(mktemp -d)
tar -xOf busybox.tar layer.tar | tar -x -C "$root"
mkdir -m 1777 "$root/tmp"
echo 'root:x:0:0::/:/bin/sh' >"$root/etc/passwd"
for program in /usr/bin/env /usr/bin/id; do cp -L $program "$root/bin"; done
for script in migrate backup; do printf '#!/bin/sh\necho done\n' | install /dev/stdin "$root/bin/$script"; done
tar -C "$root" -cf layer.tar .
cat >config.json <<EOF
{"architecture": "$1", "os": "linux", "config": {"Cmd": ["sleep", "3600"], "Env": ["PATH=/bin"], "StopSignal": "SIGKILL"},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -d' ' -f1)"]}}
EOF
for image in app:v1 app:v2 proxy:v2; do
	echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$image\"], \"Layers\": [\"layer.tar\"]}]" >manifest.json
	tar -c manifest.json config.json layer.tar | "$CLIENT/skein" image push $image -f -
done
rm -r "$root" layer.tar config.json manifest.json
