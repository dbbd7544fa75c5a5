//go:build lab && hosts

package labtest

import (
	"fmt"
	"strings"
	"testing"
)

// The service db has each kind of mount and two networks, side shares its network namespace, and app has no
// mount. db fails in Docker while it has the file /broken.
const keepProject = `
x-service: &service {image: "registry.test:5000/app:1", restart: always, stop_grace_period: 1s, command: [sleep, "9999"]}
services:
  db:
    <<: *service
    container_name: keep_db
    command: [sh, -c, "if [ -e /broken ] && [ ! -e /dev/termination-log ]; then echo docker >/broken; exit 1; fi; exec sleep 9999"]
    environment: {PASSWORD: hunter2}
    volumes: ["data:/named", /anonymous, "./dir:/bound"]
    networks: [default, back]
  side: {<<: *service, network_mode: "service:db"}
  app: {<<: *service}
volumes: {data: {}}
networks: {back: {}}
`

// keepServer runs keepProject, whose services append to logs in their mounts and outside them.
type keepServer struct {
	*dockerServer
	log string
}

func startKeepServer(t *testing.T, o dockerServerOptions) *keepServer {
	s := &keepServer{dockerServer: startDockerServer(t, o)}
	s.sh("mkdir keep; cd keep; cat >compose.yaml <<'END'" + keepProject + "END\ndocker compose up --detach")
	s.inside("docker compose", "app", "mkdir -p /home/app; head -c 20000000 /dev/urandom >/home/app/history; rm /bin/yes")
	s.visit("docker compose", "start")
	return s
}

func (s *keepServer) inside(side, service, script string) string {
	s.Helper()
	dashes := map[string]string{"skein": "--"}[side]
	return s.sh(fmt.Sprintf("cd keep; %s exec -T %s %s sh -ec '%s'", side, service, dashes, script))
}

// visit checks that all logs have the earlier steps, and adds one.
func (s *keepServer) visit(side, step string) {
	s.Helper()
	s.log = strings.TrimSpace(s.log + "\n" + step)
	for service, files := range map[string][]string{"app": {"/log"}, "side": {"/log"}, "db": {"/log", "/named/log", "/anonymous/log", "/bound/log"}} {
		for _, file := range files {
			if got := s.inside(side, service, "echo "+step+" >>"+file+"; cat "+file); got != s.log {
				s.Fatalf("%s of %s has\n%s\nwant\n%s", file, service, got, s.log)
			}
		}
	}
	s.inside(side, "app", `[ ! -e /bin/yes ] && [ "$(stat -c %s /home/app/history)" = 20000000 ]`)
}

const (
	listInert = `docker ps --all --filter label=dev.skein.moved-to --format '{{.Names}}' | sort | xargs`
	areInert  = `[ "$(` + listInert + `)" = "keep-side-1 keep_db" ]`
)

func TestMoveKeepsLayers(t *testing.T) {
	s := startKeepServer(t, dockerServerOptions{})
	s.run(0, moveInCommand, "keep-app-1 has written 19", "mostly in /home/app")
	s.visit("skein", "moved")

	s.run(0, "cd keep; skein restart")
	s.visit("skein", "restarted")
	s.run(0, "cd keep; skein scale app=0; skein scale app=1")
	s.visit("skein", "stopped")

	s.run(0, "cd keep; sed -i s/app:1/app:2/ compose.yaml; skein apply")
	s.inside("skein", "app", "[ ! -e /log ] && [ -e /bin/yes ]")
	s.run(0, "cd keep; sed -i s/app:2/app:1/ compose.yaml; skein rollout undo")
	s.visit("skein", "undone")

	s.reboot()
	s.awaitScript("cd keep; skein status --check && skein exec app -- true && skein exec db -- true && skein exec side -- true")
	s.visit("skein", "rebooted")

	s.run(0, moveOutCommand)
	s.visit("docker compose", "returned")
	s.run(0, moveInCommand)
	s.visit("skein", "moved-again")
	s.run(0, "cd keep; skein volume mirror ./dir --yes")
	s.visit("skein", "converted")

	// As in Docker, "down" ends the containers and their files.
	s.run(0, "cd keep; skein down; skein apply")
	s.inside("skein", "app", "[ ! -e /log ]")
}

// The check fails after db has written to its layer in skein.
func TestMoveFallsBackWithLayers(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{})
	s.sh(`mkdir keep; cd keep; cat >compose.yaml <<'END'
services:
  db:
    image: registry.test:5000/busybox
    restart: always
    stop_grace_period: 1s
    volumes: ["data:/named"]
    command: [sh, -c, "if [ -e /dev/termination-log ]; then cp /docker /skein; exit 1; fi; exec sleep 9999"]
volumes: {data: {}}
END
docker compose up --detach; docker compose exec -T db sh -c 'echo written >/docker'`)

	s.run(4, moveInCommand+" --timeout 15s")
	s.run(0, `cd keep; [ -z "$(`+listInert+`)" ] && docker compose exec -T db cat /skein`, "written")
}

func TestMoveLeavesInertContainers(t *testing.T) {
	s := startKeepServer(t, dockerServerOptions{})
	const describe = `docker inspect --format '{{.Name}} {{.Config.Hostname}} {{.HostConfig.RestartPolicy.Name}} {{len .NetworkSettings.Networks}}' keep_db keep-app-1`
	before := s.sh(describe)

	s.run(0, moveInCommand)
	s.run(0, areInert+"; ! docker inspect keep_db | grep -e hunter2 -e com.docker.compose")
	const up, down, prune = "docker compose up --detach", "docker compose down --volumes", "docker system prune --all --force --volumes"
	for _, habit := range []string{up, down, up, prune, up, down, prune} {
		if habit == up {
			s.run(1, "cd keep; "+up, "already in use")
		} else {
			s.tryRun("cd keep; " + habit)
		}
		s.awaitScript(areInert)
	}
	if status := s.run(0, "skein status"); strings.Contains(status, "Docker started") {
		t.Error("Docker has started a container")
	}
	s.visit("skein", "pruned")
	s.run(0, moveInCommand+" -p keep", "Already moved")
	s.run(0, moveInCommand+" -f keep", "Already moved")

	s.inside("skein", "db", "touch /broken")
	s.run(4, moveOutCommand, "skein takes keep back")
	s.awaitScript(areInert + " && skein -p keep exec db -- true && skein -p keep exec side -- true && skein -p keep exec app -- true")
	s.inside("skein", "db", "grep docker /broken; rm /broken")
	s.visit("skein", "resumed")

	s.tryRun(prune)
	s.run(0, "mv keep/compose.yaml keep/gone; "+moveOutCommand+"; mv keep/gone keep/compose.yaml", "Docker starts its old containers")
	s.visit("docker compose", "returned")
	if after := s.sh(describe); after != before {
		t.Errorf("the containers have changed from\n%s\nto\n%s", before, after)
	}
	s.awaitScript(`[ -z "$(` + listInert + `; ls /var/lib/skein/docker-containers)" ]`)

	s.run(0, moveInCommand+"; "+areInert)
	s.run(0, `apt-get purge --yes --quiet skein; [ -z "$(`+listInert+`; docker images --quiet 'skein.invalid/*')" ]`)
	s.run(0, "ls /var/lib/skein/layers/keep/*/files/home/app/history")
}

func TestMoveNamesTheHostsJobs(t *testing.T) {
	s := startKeepServer(t, dockerServerOptions{})
	const script = "docker stop keep-app-1\ndocker start keep-app-1\ndocker exec keep_db cat /named/log >/srv/dump\ndocker restart keep_db"
	s.sh("mkdir -p /etc/cron.d; echo '@daily root sh -e /srv/nightly' >/etc/cron.d/nightly; echo '" + script + "' >/srv/nightly")

	s.run(1, moveInCommand, "/srv/nightly:3", "needs an answer on a terminal")
	s.expectInDocker("keep")
	s.run(0, "echo y | script --quiet --return --command '"+moveInCommand+"' /dev/null", "Will you change these lines")
	s.awaitScript("skein status | grep /srv/nightly:3")
	s.visit("skein", "moved")

	s.run(0, "skein apply --from-docker -p keep --dry-run | sed -n 's/^ *new: //p' >/tmp/new; cp /tmp/new /srv/nightly; cd /; sh -ex /srv/nightly")
	if dump := s.sh("cat /srv/dump"); dump != s.log {
		t.Errorf("the new script has saved %q", dump)
	}
	s.awaitScript("skein status --check")
	s.run(0, moveOutCommand+" --dry-run", "the job in /srv/nightly:3 stops working")
}

// The containers that 0.7.0 has started keep their files, and Docker's old ones are not overwritten unsaved.
func TestMoveKeepsLayersOfTheRelease(t *testing.T) {
	s := startKeepServer(t, dockerServerOptions{withoutSkein: true})
	s.onWorkstation(releasedBin(t, release070) + "/skein cluster up --yes --package " + testPackages(release070) + " h1")
	s.run(0, moveInCommand)
	s.inside("skein", "app", "echo released >/log")

	s.cluster("upgrade", "--package", testPackages("current"), "--settle", "1s")
	s.inside("skein", "app", "echo upgraded >>/log; echo changed >>/etc/version")
	s.run(0, "cd keep; skein restart app")
	s.run(0, moveOutCommand, "kept for seven days")

	if got, want := s.inside("docker compose", "app", "cat /log /etc/version"), "released\nupgraded\n1\nchanged"; got != want {
		t.Errorf("the files have %q, want %q", got, want)
	}
	s.run(0, "ls /var/lib/skein/layers/keep/replaced-*/files/home/app/history")
}

// The move is interrupted while Docker stops a container that ignores SIGTERM.
func TestMoveInContinuesAfterComposeDown(t *testing.T) {
	s := startEmptyDockerServer(t, "")
	const file = `services: {app: {image: "` + labBusybox + `", restart: always, command: "sleep 9999", stop_grace_period: 3s, volumes: ["named:/named", "/anonymous"]}}
volumes: {named: {}}`
	interrupt := func(project, habit string) {
		s.addProject(project, file)
		s.sh("docker exec " + project + "-app-1 sh -c 'echo kept | tee /mark /named/mark >/anonymous/mark'")
		s.sh(moveInCommand + " -p " + project + " >log 2>&1 & timeout 100 sh -c 'until grep -q Stopping log; do sleep 0.1; done'; kill -KILL $!; rm log")
		s.sh("cd " + project + "; " + habit)
	}

	interrupt("removed", "docker compose down")
	s.run(1, moveOutCommand+" -p removed", "Docker would lose its anonymous volume /anonymous")
	s.run(0, moveInCommand+" -p removed", "moves as planned before the interruption")
	s.run(0, moveOutCommand+" -p removed")
	s.run(0, "docker exec removed-app-1 cat /mark /named/mark /anonymous/mark", "kept\nkept\nkept")

	interrupt("deleted", "docker compose down --volumes")
	s.run(4, moveInCommand+" -p deleted", "its data was deleted in Docker")
}
