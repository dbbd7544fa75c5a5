//go:build lab && hosts

package labtest

import (
	"slices"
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
    depends_on: [web]
volumes:
  shared: {external: true}
networks:
  outer: {external: true}
`

var moveOutSteps = []string{"preparing Docker for notes", "stopping notes in skein", "writing volume notes/", "starting notes in Docker", "checking that"}

// awaitMoveOutStep also accepts a later step, because the previous interruption may have come late.
func (c *serverCommand) awaitMoveOutStep(i int) {
	c.s.Helper()
	c.awaitCondition(moveOutSteps[i], func() bool {
		return slices.ContainsFunc(moveOutSteps[i:], func(text string) bool { return strings.Contains(c.output(), text) })
	})
}

// expectExit is like run, but lets the test continue after another exit code.
func (s *dockerServer) expectExit(wantCode int, script, text string) {
	s.Helper()
	if output, code := s.tryRun(script); code != wantCode || !strings.Contains(output, text) {
		s.Errorf("exit code %d, want %d and %q", code, wantCode, text)
	}
}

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

	s.expectExit(2, "skein down -p notes --dry-run", "--dry-run requires --to-docker")
	s.expectExit(2, moveOutCommand, "no project came from Docker")
	s.expectExit(1, moveOutCommand+" -p notes", "/root/notes/compose.yaml does not exist here")
	s.expectExit(2, "cd notes; skein down --to-docker", "add --yes")
	s.expectExit(1, "cd notes; env PATH=/nowhere $(command -v skein) down --to-docker --yes", `no "docker compose"`)
	s.expectExit(6, "cd notes; setpriv --reuid 1234 --regid 1234 --clear-groups env HOME=/tmp "+moveOutCommand, "sudo")
	s.sh("mount -t tmpfs -o size=1m small /mnt; mkdir /mnt/data; ln -s /mnt/data notes/data")
	s.expectExit(1, moveNotes, "the disk of /mnt/data has")
	s.sh("rm notes/data; umount /mnt")

	plan := s.run(0, "cd notes; skein down --to-docker --dry-run", "Docker's volume notes_uploads", "/srv/stacks/notes/data", "only the cluster has: APPEND")
	if strings.Contains(plan, "warning") || s.sh("docker ps --all --quiet; docker images --quiet; ls -A notes/.env notes/data 2>/dev/null || true") != "" {
		t.Error("the plan has a warning, or has changed something")
	}

	// Docker accepts orders before the canary exits. Its Redis saves them only if it gets the signal.
	s.sh("echo bad >notes/canary")
	failed := s.run(4, moveNotes, "differ from what skein runs", "notes-canary-1 has exited with code 1", "back from Docker")
	notes.verify("a failed move")
	s.expectInSkein("notes")
	if strings.Contains(failed, "was killed") || s.sh("ls -A notes | grep data || true") != "" {
		t.Error("the failed move has killed a container, or has left a directory that looks alive")
	}

	s.sh("echo ok >notes/canary")
	for i, step := range moveOutSteps {
		move := s.start(moveNotes)
		move.awaitMoveOutStep(i)
		move.interrupt()
		if output, code := move.wait(); code != 130 || !strings.Contains(output, "interrupted") {
			t.Errorf("Ctrl-C at %q gave exit code %d", step, code)
		}
	}
	s.awaitScript("skein status | grep 'skein down --to-docker -p notes'")
	s.expectExit(1, "skein down -p notes", "to Docker has not finished")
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

	for i, step := range moveOutSteps {
		move := s.start(moveOutCommand)
		move.awaitMoveOutStep(i)
		s.powerCycle()
		move.wait()
		if slices.Contains(s.inDocker(), "notes") && slices.Contains(s.inSkein(), "notes") {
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
