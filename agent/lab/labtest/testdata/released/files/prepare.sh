# Creates the binary inputs of the command lines: images and a certificate.
set -euo pipefail
root=$(mktemp -d)
programs=(/bin/sh /bin/cat /bin/sleep /bin/tar /bin/ls)
mkdir -p "$root"/{bin,etc,srv,var/log}
cp -L "${programs[@]}" "$root/bin"
ldd "${programs[@]}" | grep -o '/lib[^ ]*' | sort -u | while read -r library; do
	install -D "$library" "$root$library"
done
tar -C "$root" -cf layer.tar .
cat >config.json <<EOF
{"architecture": "$1", "os": "linux", "config": {"Cmd": ["sh"], "Env": ["PATH=/bin"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -d' ' -f1)"]}}
EOF
for image in busybox:latest app:v3 web:v1; do
	echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$image\"], \"Layers\": [\"layer.tar\"]}]" >manifest.json
	tar -cf "${image%:*}.tar" manifest.json config.json layer.tar
done
gzip -k web.tar
rm -r "$root" layer.tar config.json manifest.json
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 1 -subj /CN=site -keyout site.key -out site.crt 2>/dev/null
