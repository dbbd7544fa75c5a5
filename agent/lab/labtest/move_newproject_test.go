//go:build lab && hosts

package labtest

import (
	"strings"
	"testing"
)

// markingProject appends the name of its project to ./data/owners.
const markingProject = `services:
  app:
    image: registry.test:5000/busybox
    command: sh -c 'echo ${COMPOSE_PROJECT_NAME} >>/data/owners; exec sleep 1000000'
    stop_grace_period: 0s
    volumes: ["./data:/data"]`

func TestMoveNewProjectsStayInPlace(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{})
	s.sh("for p in blog wiki taken linked; do mkdir $p; cat >$p/compose.yaml <<'END'\n" + markingProject + "\nEND\ndone")
	expectCopied := func(project, script string, texts ...string) {
		t.Helper()
		s.run(0, script, texts...)
		s.awaitScript("skein exec -n " + project + " app -- grep -x " + project + " /data/owners")
		if got := s.sh("skein get projectplacements -o name -n " + project + "; grep -Rx " + project + " */data/ || true"); strings.TrimSpace(got) != "" {
			t.Errorf("%s uses the files on the node: %s", project, got)
		}
	}

	s.run(0, "cd blog; skein apply", "may now mount /srv/stacks/blog/data for writing")
	s.awaitScript("grep -x blog blog/data/owners")
	s.run(0, "cd blog; skein diff")
	s.run(2, "cd blog; skein apply --in-place=false", "runs in place")

	// A second project from the same directory never writes to the data of the first.
	s.run(1, "cd blog; skein apply -p staging --in-place", "both would write to /srv/stacks/blog/data")
	expectCopied("staging", "cd blog; skein apply -p staging", "gets copies of its local files, because project blog mounts /srv/stacks/blog/data")
	expectCopied("pr-1", "cd blog; skein apply -p pr-1 --data-from blog")
	expectCopied("wiki", "cd wiki; skein apply --in-place=false")
	expectCopied("wiki-test", "cd wiki; skein apply -p wiki-test", "project wiki copies its files from /srv/stacks/wiki")

	// The retained data of a project counts.
	expectCopied("wiki", "skein delete namespace wiki-test; cd wiki; skein down --volumes; skein apply")

	s.sh("mkdir taken/data; docker create --name reader --volume /srv/stacks/taken/data:/data:ro registry.test:5000/busybox true")
	expectCopied("taken", "cd taken; skein apply", "Docker's container reader mounts")
	expectCopied("linked", "cd linked; ln -s ../blog/data data; skein apply", "outside its directory")
}
