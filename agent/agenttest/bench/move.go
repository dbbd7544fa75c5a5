package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
)

const (
	moveSamples = 3
	moveSite    = "http://203.0.113.1:8081/index.html"
	// moveFiles is the number of small files in the volume, beside one large one.
	moveFiles = 20000
)

// moveProject serves its volume. Both programs exit at once on SIGTERM.
const moveProject = `
services:
  web:
    image: registry.test:5000/busybox
    restart: always
    init: true
    command: [httpd, -f, -p, "8080", -h, /files]
    ports: ["8081:8080"]
    volumes: ["files:/files"]
    depends_on: [cache]
  cache:
    image: registry.test:5000/redis
    restart: always
    command: [redis-server]
    volumes: ["cache:/data"]
volumes: {files: {}, cache: {}}
`

// moves measures the outage of a project that moves from Docker and back, on a host with systemd.
func moves(ctx context.Context, b *bench) error {
	l := &lab{b: b, ctx: ctx, name: labName, env: append(os.Environ(), "SKEIN_CONFIG="+filepath.Join(b.dir, "hosts.json"))}
	l.down() // left over from an interrupted run
	defer l.down()
	if err := l.startDockerHost(b.filesMB); err != nil {
		return err
	}

	steps := []struct {
		name, command string
		outages       []float64
	}{
		{name: "docker compose restart", command: "docker compose restart"},
		{name: "move in", command: "skein apply --from-docker --yes"},
		{name: "move back", command: "skein down --to-docker --yes"},
	}
	for range min(b.runs, moveSamples) {
		for i := range steps {
			outage, err := l.outageOf(steps[i].command)
			if err != nil {
				return err
			}
			steps[i].outages = append(steps[i].outages, seconds(outage))
		}
	}

	for i, step := range steps {
		f := figure{name: fmt.Sprintf("outage of %s, %d MB", step.name, b.filesMB), unit: "s", values: step.outages}
		if i > 0 {
			f.goal = "the restart plus 2 s"
		}
		b.report(f)
	}
	return nil
}

// startDockerHost starts a host on which Docker runs moveProject, and which is a cluster.
func (l *lab) startDockerHost(megabytes int) error {
	if _, err := l.skeind("lab", "hosts", "up", "--name", l.name, "--hosts", "1", "--image", ".cache/docker-hosts"); err != nil {
		return err
	}

	const setUp = `systemctl enable --now --quiet docker docker-registry
		mkdir /srv/site; cd /srv/site; cat >compose.yaml; docker compose up --detach
		cd /var/lib/docker/volumes/site_files/_data; echo ok >index.html
		head -c %dMB /dev/zero >large; mkdir small; cd small; seq %d | xargs touch; sync`
	if err := l.onHost(fmt.Sprintf(setUp, megabytes, moveFiles), moveProject); err != nil {
		return err
	}
	_, err := l.skeind("lab", "hosts", "exec", "--name", l.name, "--", "skein", "cluster", "up", "--yes", "--package", "bin/test-packages/current", "h1")
	return err
}

func (l *lab) onHost(script, stdin string) error {
	_, err := l.command(stdin, "skeind", "lab", "hosts", "exec", "--name", l.name, "--", "ssh", "h1", "set -e; "+script)
	return err
}

// outageOf runs a command in the project's directory, and returns the longest time without a page.
func (l *lab) outageOf(command string) (time.Duration, error) {
	site := visitedSite{from: place.Node(l.name, "workstation"), url: moveSite}
	return site.outageDuring(l.ctx, func() error { return l.onHost("cd /srv/site; "+command, "") })
}
