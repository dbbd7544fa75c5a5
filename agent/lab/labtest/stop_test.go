//go:build lab

package labtest

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Redis saves only when it stops, and needs about four times its grace period for that. The other
// service has no handler for its stop signal.
const slowQueue = `
name: jobs
services:
  queue:
    image: redis:7
    entrypoint: [bash, -c]
    command: ["${WRAPPER}"]
    environment: {REDIS: "redis-server --save '86400 1' --enable-debug-command yes --rdb-key-save-delay 2000"}
    user: root
    restart: always
    stop_grace_period: 1s
    healthcheck: {test: [CMD-SHELL, "redis-cli ping | grep PONG"], interval: 1s, retries: 30}
    volumes: ["queue:/data"]
  stubborn:
    image: redis:7
    entrypoint: [sleep, 1d]
    restart: always
    stop_grace_period: 1s
    volumes: ["other:/data"]
volumes:
  queue:
  other:
`

func TestRedisSavesWheneverItIsStopped(t *testing.T) {
	l := startLab(t, 3)
	l.importImages(map[string]imageSpec{"redis:7": l.debianImage("redis")})
	file := filepath.Join(t.TempDir(), "compose.yaml")
	l.check(os.WriteFile(file, []byte(slowQueue), 0o600))
	t.Setenv("WRAPPER", `eval "$REDIS"; echo stopped`)
	l.skein("apply", "-f", file)

	redis := []string{"exec", "-n", "jobs", "deploy/queue", "--", "redis-cli"}
	l.skein(append(redis, "debug", "populate", "2000")...)

	jobs := 0
	expectSave := func(command ...string) {
		l.Helper()
		jobs++
		l.skein(append(redis, "incr", "jobs")...)
		l.show(command...)
		l.await(time.Minute, "the queue to have all jobs", func() string {
			if got := l.try(append(redis, "get", "jobs")...); strings.TrimSpace(got.out) != strconv.Itoa(jobs) {
				return "got " + got.out + got.err
			}
			return ""
		})
	}

	for _, wrapper := range []string{`su root -c "$REDIS"`, `trap 'echo stopped' EXIT; eval "$REDIS"`} {
		t.Setenv("WRAPPER", wrapper)
		expectSave("apply", "-f", file)
	}
	expectSave("volume", "move", "queue", "-n", "jobs")
	expectSave("volume", "mirror", "--all", "-n", "jobs")
	node := l.skein("get", "pods", "-n", "jobs", "-l", "app=queue", "-o", "jsonpath={.items[*].spec.nodeName}")
	expectSave("node", "drain", strings.TrimSpace(node))

	status := l.try("status").out
	contains(l, "status", status, "container stubborn was killed")
	if strings.Contains(status, "container queue was killed") {
		t.Errorf("Redis was killed:\n%s", status)
	}
}
