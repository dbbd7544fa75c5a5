//go:build lab && hosts

package labtest

import (
	"strings"
	"testing"
)

const inPlaceProject = `
x-skein: {trial: {settle: 3s}}
services:
  web:
    image: registry.test:5000/app:${VERSION:-1}
    restart: always
    ports: ["8081:8080"]
    environment: {TITLE: Notes, STORES: "/data /uploads postgres://db"}
    volumes: ["./data:/data", "uploads:/uploads", "./site.conf:/etc/site.conf:ro"]
    depends_on:
      db: {condition: service_healthy, restart: true}
      migrate: {condition: service_completed_successfully}
  db:
    image: registry.test:5000/postgres
    restart: always
    healthcheck: {test: [CMD, pg_isready, --host=127.0.0.1, --username=postgres], interval: 1s, start_period: 2m}
    volumes: ["./pgdata:/var/lib/postgresql/data"]
  migrate:
    image: registry.test:5000/busybox
    command: sh -c "echo run >>/spool/runs"
    volumes: ["./spool:/spool"]
  shell:
    image: registry.test:5000/busybox
    restart: always
    command: sleep 1000000
    stop_grace_period: 0s
    volumes: ["./spool:/spool", "./spool/in:/in", "./site.conf:/site.conf:ro"]
volumes:
  uploads:
`

// inPlaceServer runs inPlaceProject as the project notes.
type inPlaceServer struct{ *dockerServer }

// expect is like run, but continues after a failure.
func (s inPlaceServer) expect(wantCode int, script string, texts ...string) string {
	s.Helper()
	output, code := s.tryRun("cd notes; " + script)
	if code != wantCode {
		s.Errorf("exit code %d, want %d", code, wantCode)
	}
	for _, text := range texts {
		if !strings.Contains(output, text) {
			s.Errorf("the output lacks %q", text)
		}
	}
	return output
}

// asCI returns a script that runs in a checkout without the data, with a token for the namespace.
func asCI(script string) string {
	return `cd /tmp/ci/notes; export SKEIN_SERVER=https://` + publicAddress("h1") + `:7373 SKEIN_CONFIG=/tmp/ci/none.json SKEIN_TOKEN=$(cat /tmp/ci/token); ` + script
}

func (s inPlaceServer) expectNoChange() {
	s.Helper()
	const listPods = "skein get pods -n notes -o name"
	before := s.sh(listPods)

	s.expect(0, "skein diff")
	s.expect(0, asCI("skein apply"))
	if after := s.sh(listPods); after != before {
		s.Errorf("an apply without changes has replaced the Pods\n%s\nwith\n%s", before, after)
	}
}

func TestMoveInPlaceAndMirror(t *testing.T) {
	s := inPlaceServer{startDockerServer(t, dockerServerOptions{disk: "4G"})}
	s.sh("mkdir -p /tmp/ci/notes; cat >notes/compose.yaml <<'END'" + inPlaceProject + "END\n" +
		"cp notes/compose.yaml /tmp/ci/notes; echo setting >notes/site.conf")

	s.sh("docker run --detach --name first --volume /srv/stacks/notes/spool:/spool registry.test:5000/busybox sleep 1000")
	s.run(1, "cd notes; skein apply --in-place", "container first can also write to /srv/stacks/notes/spool")
	s.sh("docker rm --force first; rmdir notes/spool")

	s.run(0, "cd notes; skein apply --in-place", "now stops project notes if Docker starts it", "may now mount /srv/stacks/notes/pgdata for writing on node h1",
		"namespace/notes created", "projectplacement/project created")
	notes := s.startVisitor("notes")
	s.expect(0, "skein token create --role edit -n notes --quiet >/tmp/ci/token; test -s pgdata/PG_VERSION && test -s spool/runs")
	s.expect(0, "skein status", "notes has data in host directories")
	s.expectNoChange()

	s.checkGrant()

	s.expect(4, "VERSION=bad skein apply --trial")
	notes.verify("a bad trial")
	s.expect(0, "VERSION=2 skein apply --trial")
	notes.verify("a good trial")
	s.sh("echo VERSION=2 | tee notes/.env >/tmp/ci/notes/.env")
	runs := s.sh("cat notes/spool/runs")

	// A container of Docker keeps its directory.
	s.sh("docker run --detach --name reader --volume /srv/stacks/notes/data:/data:ro registry.test:5000/busybox sleep 1000")
	s.expect(1, "skein volume mirror ./data --yes", "another container mounts /srv/stacks/notes/data")
	s.sh("docker rm --force reader")
	s.sh("docker run --detach --name writer --volume /srv/stacks:/stacks registry.test:5000/busybox sh -c 'exec sleep 1000 >/stacks/notes/data/.log'")
	s.expect(1, "skein volume mirror ./data --yes", "has a file of /srv/stacks/notes/data open for writing")
	s.sh("docker rm --force writer; rm notes/data/.log")
	notes.verify("a refused move")

	// The client and the server both fail during the copy.
	s.sh("head -c 200M /dev/urandom >notes/data/.ballast; sync -f /srv")
	mirror := s.start("skein volume mirror ./notes --yes")
	mirror.awaitText("run during the copy")
	mirror.awaitText("copying /srv/stacks/notes/data")
	s.powerCycle()
	s.sh("mkdir -p /tmp/ci/notes; cp notes/compose.yaml notes/.env notes/site.conf /tmp/ci/notes; skein token create --role edit -n notes --quiet >/tmp/ci/token")
	s.expect(0, "skein volume mirror . --yes", "persistentvolumeclaim/uploads is mirrored")
	notes.verify("the move into volumes")
	s.expect(0, "ls; test ! -e pgdata && test -s site.conf && test -s pgdata.moved-to-skein-*/pgdata/PG_VERSION")
	s.expect(0, "skein exec shell -- cat /site.conf", "setting")
	s.expectNoChange()

	s.expect(0, "skein rollout undo --yes; test ! -e pgdata")
	notes.verify("an undo")
	if got := notes.get("/version"); got != "1" {
		s.Errorf("the undo leads to version %s, want 1", got)
	}
	s.expect(0, "skein apply")

	// Each apply uploads the read-only file. An undo returns it, unless its release predates the conversion.
	s.expect(0, asCI("echo edited >site.conf; skein apply && skein exec shell -- cat /site.conf"), "edited")
	s.expect(0, "skein rollout undo --yes && skein exec shell -- cat /site.conf", "setting")
	s.expect(2, asCI("rm site.conf; skein apply"), "each apply uploads it")
	s.expect(0, "echo again >site.conf; skein apply && skein rollout undo --yes --to-revision 3 && skein restart shell && skein exec shell -- cat /site.conf", "again")
	s.expect(0, "skein apply")

	s.expect(0, "skein volume mirror --off . --yes", "/srv/stacks/notes/pgdata is in place on h1")
	notes.verify("the move back")
	s.expect(0, "stat -c %u pgdata/PG_VERSION; rm -r *.moved-to-skein-* data/.ballast", "999")
	if got := s.sh("cat notes/spool/runs"); got != runs {
		s.Errorf("the moves have repeated the migration: %q, then %q", runs, got)
	}
	s.expectNoChange()

	s.expect(0, "skein volume undelete dir-spool -n notes && skein volume rm dir-spool -n notes")

	s.grow()
	s.awaitVoters(3)
	s.expect(0, "skein doctor failover || true", "skein volume mirror /srv/stacks/notes/pgdata -n notes")
	s.expect(0, "skein volume mirror . --yes", "your own backups of that path have ended")
	notes.verify("the second move into volumes")
	s.expect(0, "skein volume ls; skein status")

	s.cutPower("h1")
	notes.switchTo("h2")
	notes.verify("the loss of the first server")
}

// checkGrant tries to reach other files of the host with the namespace's token.
func (s inPlaceServer) checkGrant() {
	s.Helper()
	s.expect(6, asCI("skein apply --in-place"), "only a cluster administrator")
	s.expect(6, asCI("sed 's#./spool/in:#/srv/media:#' compose.yaml >other.yaml; skein apply -f other.yaml"), "may not mount /srv/media for writing")
	s.expect(1, asCI("skein exec shell -- sh -c 'echo >/site.conf'"), "Read-only file system")
	s.expect(0, asCI("skein run --rm --no-deps shell cat /site.conf"), "setting")

	s.expect(0, asCI(`skein exec shell -- sh -c 'mv /spool/in /spool/old && ln -s /srv/media /spool/in' && skein delete pod -n notes -l app=shell`))
	s.expect(0, "for i in $(seq 30); do skein get pods -n notes -o json | grep 'leads out of /srv/stacks/notes/spool' && exit; sleep 1; done; false")
	s.expect(0, "rm spool/in; skein delete pod -n notes -l app=shell; skein rollout status deployment/shell -n notes")
}
