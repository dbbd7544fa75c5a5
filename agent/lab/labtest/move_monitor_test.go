//go:build lab && hosts

package labtest

import (
	"strings"
	"testing"
)

// monitoredProjects has a monitor, whose image has the name of Dozzle, and a project that it cannot reach.
const monitoredProjects = `docker pull --quiet registry.test:5000/busybox
docker tag registry.test:5000/busybox registry.test:5000/dozzle; docker push --quiet registry.test:5000/dozzle
mkdir monitor worker
cat >monitor/compose.yaml <<'END'
services:
  app: {image: "registry.test:5000/dozzle", restart: always, command: sleep 123456, stop_grace_period: 0s, volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]}
END
cat >worker/compose.yaml <<'END'
services:
  app:
    image: registry.test:5000/busybox
    restart: always
    command: sh -c 'echo to-stdout; echo to-stderr >&2; while :; do ping -c 1 -W 1 monitor.invalid; sleep 1; done 2>/dev/null'
    stop_grace_period: 0s
END
for p in monitor worker; do (cd $p; docker compose --progress quiet up --detach); done`

// Docker's own client makes the calls of a monitor.
func TestMoveMonitorKeepsStatisticsAndLogs(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{})
	s.sh(monitoredProjects)
	s.run(0, moveInCommand, "the discovery socket of monitor serves the logs")

	const docker = "docker -H unix:///proc/$(pgrep -xf 'sleep 123456')/root/var/run/docker.sock "
	s.awaitScript(docker + "logs worker-app-1 2>/dev/null | grep -x to-stdout")
	s.run(0, docker+"logs --since 1h --timestamps worker-app-1 2>&1 >/dev/null", "Z to-stderr")
	stats := s.run(0, docker+"stats --no-stream --format '{{.Name}} [{{.MemUsage}}] [{{.NetIO}}]' worker-app-1", "worker-app-1 [")
	if strings.Contains(stats, "[0B") || strings.Contains(stats, "/ 0B") {
		t.Errorf("the memory or the traffic is missing: %s", stats)
	}

	follower := s.start(docker + "logs --follow worker-app-1")
	follower.awaitText("to-stdout")
	s.run(0, "cd worker; skein restart")
	follower.awaitCondition("the log of the next Pod", func() bool { return strings.Count(follower.output(), "to-stdout") == 2 })

	s.run(0, "skein annotate namespace monitor skein.dev/discovery-logs-")
	follower.wait()
	s.run(1, docker+"logs worker-app-1", "skein.dev/discovery-logs=allow")

	// The monitor does not tie the projects together.
	s.run(0, moveOutCommand+" -p worker")
	s.run(0, "skein exec -n monitor app -- true")
}
