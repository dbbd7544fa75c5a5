//go:build lab && hosts

package labtest

import (
	"net/http"
	"strings"
	"testing"
)

// addToNotes adds an override file to the project notes, and lets Docker run it.
func (s *dockerServer) addToNotes(override string) {
	s.Helper()
	s.sh("cd notes; cat >compose.override.yaml <<'END'\n" + override + "\nEND\ndocker compose --progress quiet up --detach --pull missing; sync -f /srv")
}

const describePods = `skein get pods -A -o 'custom-columns=NAME:.metadata.name,UID:.metadata.uid,RESTARTS:.status.containerStatuses[*].restartCount'`

func TestMoveInWithOneCommand(t *testing.T) {
	all := []string{"gallery", "notes", "player", "proxy", "shop"}
	s := startDockerServer(t, dockerServerOptions{projects: []string{"proxy", "gallery", "shop", "player", "notes"}})
	s.sh("docker volume create archive; echo old >/var/lib/docker/volumes/archive/_data/file; chown 7:8 /var/lib/docker/volumes/archive/_data/file")
	s.sh("docker pull --quiet registry.test:5000/busybox; docker tag registry.test:5000/busybox watchtower")
	s.addToNotes(`services:
  updater: {image: watchtower, init: true, command: "sleep 9999", volumes: ["/var/run/docker.sock:/var/run/docker.sock"]}
  web: {volumes: ["archive:/archive"]}
  migrate: {image: "registry.test:5000/busybox", restart: "no", command: "sh -c 'echo ran >>/uploads/migrations'", volumes: ["uploads:/uploads"]}
  worker: {image: "registry.test:5000/busybox", scale: 2, init: true, command: "sh -c 'test -e /own/name || hostname >/own/name; sleep 9999'", volumes: ["/own"]}
volumes: {archive: {external: true}}`)
	shop, notes := s.startVisitor("shop"), s.startVisitor("notes")

	s.checkMoveInRefusals()
	s.expectInDocker(all...)
	if left := s.sh("skein get namespaces | grep -E 'shop|notes' || true"); left != "" {
		t.Errorf("a plan has created namespaces:\n%s", left)
	}

	shop.verify("the plans")
	s.sh("for p in shop gallery proxy; do (cd $p; docker compose --progress quiet stop) & done; wait\n" +
		"for p in shop gallery proxy; do (cd $p; docker compose --progress quiet start) & done; wait")
	s.logDockerOutage(shop)
	workers := s.sh("docker exec notes-worker-1 cat /own/name; docker exec notes-worker-2 cat /own/name")

	s.run(0, moveInCommand, "db ", "stays in place", "discovery socket", "shop runs in skein",
		"it is not started, also by later applies")
	s.expectInSkein(all...)
	shop.verify("the move")
	notes.verify("the move")
	shop.expectVersion("1")
	notes.expectVersion("1") // its tag has moved
	if status, _ := requestStack("h1", "gallery", http.MethodGet, "/", ""); status != http.StatusUnauthorized {
		t.Errorf("the gallery answers %d without a login", status)
	}
	s.run(0, "skein exec -p notes web -- stat -c %u:%g /archive/file", "7:8")
	s.run(0, "for p in $(skein get pods -n notes -l app=worker -o name); do skein exec -n notes $p -- cat /own/name; done", strings.Fields(workers)...)

	before := s.sh(describePods)
	for _, project := range all {
		if _, code := s.tryRun("cd " + project + "; skein apply"); code != 0 {
			t.Errorf("a plain apply of %s: exit code %d", project, code)
		}
	}
	if after := s.sh(describePods); after != before {
		t.Errorf("a plain apply has changed the Pods from\n%s\nto\n%s", before, after)
	}
	s.run(0, moveInCommand, "Nothing to do")

	// A claim that a move has enlarged must not conflict with the file.
	const enlarge = `skein patch -n notes pvc/uploads -p '{"spec": {"resources": {"requests": {"storage": "11Gi"}}}}'`
	if _, code := s.tryRun(enlarge + " && cd notes && skein apply"); code != 0 {
		t.Errorf("an apply after a resize: exit code %d", code)
	}

	s.sh("./retag shop 2")
	s.awaitScript(`skein exec -p shop web -- cat /etc/version | grep -x 2`)
	shop.verify("an automatic update")
}

// logDockerOutage logs the outage of a stop and a start in Docker, and forgets the orders from before.
// Docker has killed the Redis that had them.
func (s *dockerServer) logDockerOutage(v *stackVisitor) {
	s.Helper()
	v.awaitOrder()
	v.mu.Lock()
	defer v.mu.Unlock()
	s.Logf(`"docker compose stop" and "start" gave %s an outage of %.1f s`, v.project, v.outage.Seconds())
	v.orders = nil
	v.outage = 0
}

// checkMoveInRefusals runs commands that must change nothing.
func (s *dockerServer) checkMoveInRefusals() {
	s.Helper()
	const plan = "skein apply --from-docker --dry-run"
	s.run(0, plan, "gallery, proxy and shop are connected")
	s.run(2, "skein apply --from-docker -p player", "add --yes")
	s.run(1, "cd gallery; skein apply --allow", "Docker on this server has the project gallery", "skein apply --from-docker -p gallery")
	s.run(0, plan+" -f shop", "traefik stays in Docker (its project was not selected)", "These routes break: shop.example.test")
	s.run(6, "runuser -u nobody -- "+plan, "sudo")

	s.run(1, "APPEND=maybe "+plan+" -p notes", "the file no longer describes cache: the command differs")
	s.run(1, "sed -i s/Gallery/Photos/ gallery/compose.yaml; "+plan, "gallery cannot move", "variables differ: TITLE", "the site of gallery-gallery-1")
	s.run(1, "sed -i s/Photos/Gallery/ gallery/compose.yaml; mkdir moved; mv player/compose.yaml moved; "+plan+" -p player", "compose.yaml no longer exists")
	s.run(0, plan+" -p player -f moved && mv moved/compose.yaml player", "/srv/media")

	s.sh("docker run --detach --init --name backup --network web --volume shop_uploads:/v registry.test:5000/busybox sleep 999")
	s.run(1, plan, "Compose did not start them: backup", "the container backup can write to the volume shop_uploads")
	s.sh("docker rm --force backup")
}

// The services of this override fill the disk when they stop, and fail outside Docker, if a file says so.
const troubledNotes = `services:
  slow:
    image: registry.test:5000/busybox
    restart: always
    volumes: ["./flags:/flags"]
    command:
      - sh
      - -c
      - |
        trap 'sleep 1; test ! -e /flags/fill || fallocate -l $$(cat /flags/fill) /flags/ballast; exit' TERM
        if [ -e /flags/fail ] && ! grep -q /docker/containers/ /proc/self/mountinfo; then sleep 4; echo no Docker here; exit 1; fi
        sleep 9999 & wait`

func TestMoveInFallsBack(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{projects: []string{"notes"}, disk: "3G"})
	s.addToNotes(troubledNotes)
	notes := s.startVisitor("notes")
	const describeDocker = `docker inspect --format '{{.Id}} {{.State.Running}} {{.HostConfig.RestartPolicy.Name}}' $(docker ps --all --quiet)`
	before := s.sh(describeDocker)
	expectUnchanged := func(after string) {
		t.Helper()
		notes.verify(after)
		s.expectInDocker("notes")
		if now := s.sh(describeDocker); now != before {
			t.Errorf("after %s, Docker's containers have changed from\n%s\nto\n%s", after, before, now)
		}
	}

	s.sh("touch notes/flags/fail")
	s.run(4, moveInCommand, "Docker runs notes again")
	expectUnchanged("a failed check")

	const free = "$(df --output=avail -B1 /srv | tail -1)"
	s.sh("rm notes/flags/fail; head -c 300M /dev/urandom >/var/lib/docker/volumes/notes_uploads/_data/video")
	s.run(1, "fallocate -l $(("+free+" - (300<<20))) ballast; "+moveInCommand, "before the disk is 90% full")
	expectUnchanged("a full disk")

	// The disk fills up during the stop, and then has less room than the volume takes.
	s.sh("rm ballast; echo $((" + free + " - (250<<20))) >notes/flags/fill")
	s.run(0, moveInCommand)
	s.expectInSkein("notes")
	notes.verify("the last attempt")
}

func TestMoveInContinuesAfterInterruptions(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{projects: []string{"notes"}, disk: "3G", durableRedis: true})
	s.addToNotes(troubledNotes)
	const video = "/var/lib/docker/volumes/notes_uploads/_data/video"
	sum := s.sh("head -c 100M /dev/urandom >" + video + "; sync -f /srv; md5sum <" + video)
	notes := s.startVisitor("notes")
	steps := []string{"taking image", "Stopping notes", "Taking the volumes", "Starting notes", "Checking notes"}

	finish := func(after string) {
		t.Helper()
		s.awaitScript("skein status | grep from-docker")
		s.run(0, moveInCommand, "was interrupted, and continues")
		s.expectInSkein("notes")
		notes.verify(after)
		s.run(0, "skein exec -p notes web -- sh -c 'md5sum </uploads/video'", sum)
	}

	for _, step := range steps {
		move := s.start(moveInCommand)
		move.awaitText(step)
		move.interrupt()
		if _, code := move.wait(); code != 130 {
			t.Errorf("Ctrl-C at %q: exit code %d", step, code)
		}
	}
	finish("Ctrl-C in each step")

	s.run(0, moveOutCommand+" -p notes")
	for _, step := range steps {
		move := s.start(moveInCommand)
		move.awaitText(step)
		s.powerCycle()
		s.Logf("power cut after:\n%s", move.output())

		if docker, skein := s.inDocker(), s.inSkein(); len(docker) > 0 && len(skein) > 0 {
			t.Errorf("after a power cut at %q, Docker runs %v and skein %v", step, docker, skein)
		}
		s.awaitScript(`place=$(skein status | grep -o 'the data of volume notes/uploads is in .*' | head -1) && test -s "${place##* }/video"`)
	}
	finish("a power cut in each step")
}

func TestMoveBackAfterAnUpdateDuringTheMoveIn(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{projects: []string{"notes"}, disk: "3G", durableRedis: true})
	notes := s.startVisitor("notes")
	interruptCheck := func() {
		t.Helper()
		move := s.start(moveInCommand)
		move.awaitText("Checking notes")
		move.interrupt()
		move.wait()
	}
	const webContainer = "docker ps --quiet --filter name=notes-web"
	original := s.sh(webContainer)

	interruptCheck()
	s.run(0, moveOutCommand+" -p notes", "Docker gets it back")
	if now := s.sh(webContainer); now != original {
		t.Errorf("without an update, Docker runs the container %s instead of %s", now, original)
	}

	interruptCheck()
	s.run(0, "cd notes; ../retag notes 2; skein apply --pull")
	s.run(0, moveOutCommand+" -p notes", "no longer fit")
	s.expectInDocker("notes")
	notes.verify("the move back")
	notes.expectVersion("2")
}
