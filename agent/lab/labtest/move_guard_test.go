//go:build lab && hosts

package labtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/internal/delivery"
)

// After the move, Docker starts a container of the shop by a command and at a boot. It is also stopped and hung.
func TestMoveGuard(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{projects: []string{"proxy", "shop"}, durableRedis: true})
	messages := s.addWebhookTarget(workstation(), s.sh(`echo "${SSH_CLIENT%% *}"`))
	shop := s.startVisitor("shop")

	s.run(0, moveInCommand)
	shop.verify("the move")

	const disabled = `! docker inspect --format '{{.State.Running}} {{.HostConfig.RestartPolicy.Name}}' $(docker ps --all --quiet) | grep -Ev '^false (no)?$'`
	for _, habit := range []string{"docker compose up --detach", "docker compose up --detach --force-recreate"} {
		s.run(1, "cd shop; timeout 60 "+habit, "already in use")
		s.awaitScript(disabled)
		s.expectInSkein("proxy", "shop")
		shop.verify(habit)
	}

	// No inert container has the name of this one.
	s.tryRun("cd shop; timeout 60 docker compose run --detach --no-deps --name shop-db-run db sleep 600")
	s.awaitScript(disabled + " && skein status | grep shop-db-run")
	s.tryRun(`docker inspect --format '{{.Name}} {{.State.ExitCode}} {{.State.StartedAt}} {{.State.FinishedAt}}' $(docker ps --all --quiet)`)
	status := s.run(0, "skein status", "Docker started", "shop-db-run", "both sides ran")
	s.run(0, "skein explain deployment/db -n shop", "Docker has started its project")
	s.await(moveTimeout, "a notification", func() string {
		received := messages()
		if slices.ContainsFunc(received, func(m delivery.Message) bool { return strings.HasPrefix(m.Problem, "shop/docker:stopped") }) {
			return ""
		}
		return fmt.Sprintf("got %+v", received)
	})

	const replaceWeb = "skein rollout restart deployment/web -n shop"
	s.run(0, "systemctl stop docker.service; "+replaceWeb)
	s.run(0, "systemctl is-active docker.socket; systemctl is-active docker.service || true", "active\ninactive")

	// The container is as after a change of its policy that the agent has missed.
	s.sh(`config=$(grep -l '"Name":"/shop-db-run"' /var/lib/docker/containers/*/config.v2.json)
		sed -i 's/"RestartPolicy":{"Name":"[a-z]*"/"RestartPolicy":{"Name":"always"/' "$(dirname "$config")/hostconfig.json"
		grep -q '"always"' "$(dirname "$config")/hostconfig.json"
		sync`)
	s.reboot()
	shop.verify("a reboot")
	s.awaitScript(disabled)
	s.expectInSkein("proxy", "shop")
	if log := s.run(0, "journalctl --boot | grep 'stopped a Docker container'", "shop-db-run"); strings.Contains(log, "killed=true") {
		t.Error("both databases have run after the reboot")
	}

	s.run(0, `daemon=$(cat /run/docker.pid); trap 'kill -CONT "$daemon"' EXIT; kill -STOP "$daemon"; `+replaceWeb)
	shop.verify("a hung Docker")

	// The recreated containers get their restart policies back.
	_, hint, _ := strings.Cut(status, `return the project with "`)
	hint, _, _ = strings.Cut(hint, `"`)
	s.run(0, "cd /; "+hint+" --yes")
	s.expectInDocker("proxy", "shop")
	shop.verify("the move back")
	s.run(0, `docker inspect --format '{{.Name}}={{.HostConfig.RestartPolicy.Name}}' $(docker ps --quiet)`, "shop-db-1=always", "shop-web-1=unless-stopped")
	s.run(1, "cd shop; skein apply", "belongs to Docker", "skein apply --from-docker -p shop")
}
