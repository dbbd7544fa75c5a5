//go:build lab && hosts

package labtest

import (
	"strings"
	"testing"
)

// notesOverride adds an external network and volume to the project notes. The service canary exits after
// three seconds unless its file says "ok". skein keeps the file as it was applied.
const notesOverride = `services:
  web:
    environment: {STORES: "/data /uploads /var/spool/app /shared redis://cache"}
    volumes: ["shared:/shared"]
    networks: [default, outer]
  canary:
    image: registry.test:5000/busybox
    init: true
    command: sh -c "sleep 3; grep -q ok /canary && exec sleep 86400"
    volumes: ["./canary:/canary:ro"]
volumes:
  shared: {external: true}
networks:
  outer: {external: true}
`

// The project is applied from a directory that is then deleted, so only the cluster has its variables.
func TestMoveOutAProjectThatNeverRanInDocker(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{disk: "4G"})
	s.sh("cat >notes/compose.override.yaml <<'END'\n" + notesOverride + "END\necho ok >notes/canary; cp -a notes /root/notes")
	s.run(0, `cd /root/notes; echo APPEND=no >.env
		skein create namespace notes && skein create pvc shared -n notes && skein apply && rm -r /root/notes`)
	s.run(0, `skein exec -n notes web -- sh -c 'cd /uploads; echo x >f; ln f hard; ln -s /etc/passwd soft; chown -h 33:34 f soft; chmod 4750 f'`)
	s.sh("./retag notes 3; systemctl stop docker-registry")
	notes := s.startVisitor("notes")
	const moveNotes = "cd notes; " + moveOutCommand

	s.run(2, "skein down -p notes --dry-run", "--dry-run requires --to-docker")
	s.run(2, moveOutCommand, "no project came from Docker")
	s.run(1, moveOutCommand+" -p notes", "/root/notes/compose.yaml does not exist here")
	s.run(2, "cd notes; skein down --to-docker", "add --yes")
	s.run(1, "cd notes; PATH=/nowhere /usr/bin/"+moveOutCommand, `no "docker compose"`)
	s.run(6, "cd notes; setpriv --reuid 1234 --regid 1234 --clear-groups env HOME=/tmp "+moveOutCommand, "sudo "+moveOutCommand)
	s.run(1, "cd notes; fallocate -l $(($(df -B1 --output=avail . | tail -1) - 90000000)) ../full; "+moveOutCommand+"; code=$?; rm ../full; exit $code", "but the move needs about")
	plan := s.run(0, "cd notes; skein down --to-docker --dry-run", "Docker's volume notes_uploads", "/srv/stacks/notes/data", "only the cluster has: APPEND")
	if strings.Contains(plan, "warning") || s.sh("docker ps --all --quiet; docker images --quiet; ls -A notes/.env notes/data 2>/dev/null || true") != "" {
		t.Error("the plan has a warning, or has changed something")
	}

	// Docker accepts orders before the canary exits. Its Redis saves them only if it gets the signal.
	s.sh("echo broken >notes/canary")
	failed := s.run(4, moveNotes, "differ from what skein runs in deployment/canary", "notes-canary-1 has exited with code 1", "back from Docker")
	notes.verify("a failed move")
	s.expectInSkein("notes")
	if strings.Contains(failed, "was killed") || s.sh("ls -A notes | grep data || true") != "" {
		t.Error("the failed move has killed a container, or has left a directory that looks alive")
	}

	s.sh("echo ok >notes/canary")
	for _, step := range []string{"preparing Docker", "stopping notes in skein", "writing volume", "starting notes in Docker", "checking that"} {
		move := s.start(moveNotes)
		move.awaitText(step)
		move.interrupt()
		if output, code := move.wait(); code != 130 || !strings.Contains(output, "interrupted") {
			t.Fatalf("Ctrl-C at %q gave exit code %d", step, code)
		}
	}
	s.awaitScript("skein status | grep 'skein down --to-docker -p notes'")
	s.run(0, "skein down --to-docker -p notes", "Docker runs project notes")
	notes.verify("the move")
	notes.expectVersion("2")
	s.expectInDocker("notes")
	s.run(0, "cd /var/lib/docker/volumes/notes_uploads/_data; stat -c '%n %u:%g %a %h' f soft", "f 33:34 4750 2", "soft 33:34 777 1")
	s.run(0, moveNotes, "Docker already has project notes")
	s.run(0, "skein volume ls -n notes", "uploads", "dir-data", "anon-web")

	const describe = "docker inspect --format '{{.Id}} {{.State.StartedAt}}' notes-web-1 notes-cache-1"
	before := s.sh(describe)
	s.run(0, "cd notes; docker compose up --detach")
	if s.sh(describe) != before {
		t.Error(`"docker compose up" has replaced a container`)
	}

	s.run(0, "skein down -p notes --volumes")
	s.purge()
	notes.verify("the purge")
}

// The registry is down throughout, and its tag has moved. One image is in no registry.
func TestMoveOutAndInAgainWithPowerCuts(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{projects: []string{"notes", "player"}, disk: "4G", durableRedis: true})
	s.sh("docker pull --quiet registry.test:5000/notes; systemctl disable --now docker-registry; sync")
	notes := s.startVisitor("notes")

	s.run(0, moveInCommand)
	notes.expectVersion("1")
	const pods = "skein get pods -A -o name"
	before := s.sh(pods)
	s.run(0, "skein apply -f notes && skein apply -f player")
	if s.sh(pods) != before {
		t.Error("a plain apply has replaced a Pod")
	}

	for _, step := range []string{"stopping notes in skein", "writing volume notes/uploads", "starting notes in Docker", "checking that"} {
		move := s.start(moveOutCommand)
		move.awaitText(step)
		s.powerCycle()
		move.wait()
		if strings.Contains(strings.Join(s.inDocker(), " "), "notes") && strings.Contains(strings.Join(s.inSkein(), " "), "notes") {
			t.Errorf("after a power cut at %q, both sides run the project", step)
		}
	}
	s.run(0, moveOutCommand, "Docker runs project notes", "Docker runs project player")
	notes.verify("the move out")
	notes.expectVersion("1")
	s.expectInDocker("notes", "player")

	s.run(0, moveInCommand)
	notes.verify("the second move in")
	s.expectInSkein("notes", "player")

	s.sh("mv notes/compose.yaml notes/gone")
	s.run(0, moveOutCommand, "Docker starts its old containers")
	s.reboot()
	notes.verify("the second move out and a reboot")
	s.expectInDocker("notes", "player")
}
