#!/usr/bin/env bash
# build.sh DIR builds images of well-known programs from Debian packages, using this host's mirror.
# All images share one base layer. Run it as root.
. "$(dirname "$0")/common.sh" "$1"

install nginx nginx-light
install redis redis-server
install apache apache2
install postgres postgresql
install python python3
install patroni patroni postgresql

save nginx:1.22 '{"Cmd":["nginx","-g","daemon off;"],"ExposedPorts":{"80/tcp":{}},"StopSignal":"SIGQUIT"}' base nginx logs
save redis:7 '{"Entrypoint":["redis-server"],"Cmd":["--protected-mode","no"],"User":"redis","WorkingDir":"/data","Volumes":{"/data":{}},"ExposedPorts":{"6379/tcp":{}}}' base redis
save apache:2.4 '{"Cmd":["apache2ctl","-D","FOREGROUND"],"ExposedPorts":{"80/tcp":{}},"StopSignal":"SIGWINCH"}' base apache logs
save postgres:15 '{"Cmd":["postgres"],"User":"postgres","Env":["PATH=/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin:/sbin:/bin","PGDATA=/var/lib/postgresql/data"],"ExposedPorts":{"5432/tcp":{}},"StopSignal":"SIGINT"}' base postgres
save python:3.11 '{"Cmd":["python3"]}' base python
save patroni:3 '{"Entrypoint":["patroni"],"User":"postgres","Env":["PATH=/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin:/sbin:/bin"],"ExposedPorts":{"5432/tcp":{},"8008/tcp":{}}}' base patroni
echo "$made" >"$out/made"
