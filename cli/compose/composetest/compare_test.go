//go:build lab

package composetest

import (
	"flag"
	"os"
	"testing"
	"time"
)

var (
	composeProgram = flag.String("compose", "docker-compose", "the Docker Compose `program` for TestRecord")
	record         = flag.Bool("record", false, "run the scenarios on Docker and rewrite their recordings")
	nodeCount      = flag.Int("nodes", 3, "the number of nodes in the lab; volumes get a mirror on three or more")
	directories    = flag.Bool("directories", false, "do not make mirrored volumes the lab's default")
	stepTimeout    = flag.Duration("step-timeout", 90*time.Second, "how long a step may wait for its condition")
)

// TestRecord runs the scenarios on Docker and stores the observations in their files.
func TestRecord(t *testing.T) {
	if !*record {
		t.Skip("needs -record and Docker: run \"make compose-test\"")
	}
	requireRoot(t)
	root := t.TempDir()
	registry := startRegistry(t)
	docker := startDocker(t, registry)
	for i, s := range loadScenarios(t) {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			p := newProject(t, root, s, i, docker, registry)
			var observations []string
			for _, step := range s.steps {
				o := p.run(step, nil)
				if o.failed && !step.mayFail {
					t.Fatalf("%s: failed on Docker; write \"try\" before the step if that is intended\n%s%s", step.line, o.text, o.detail)
				}
				observations = append(observations, o.text)
			}
			if err := s.saveRecording(docker.version, observations); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// TestReplay runs the scenarios on one lab and compares the observations with the recordings.
func TestReplay(t *testing.T) {
	requireRoot(t)
	root := t.TempDir()
	registry := startRegistry(t)
	lab := startLab(t, *nodeCount)
	for i, s := range loadScenarios(t) {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			if err := s.readRecording(); err != nil {
				t.Fatal(err)
			}
			p := newProject(t, root, s, i, lab, registry)
			for _, step := range s.steps {
				o := p.run(step, step.difference)

				if o.text == step.want() {
					if o.failed && step.command == "up" && step.difference != nil {
						return // skein intentionally refuses the project; skip the other steps
					}
					continue
				}
				t.Errorf("%s\nwant:\n%sgot:\n%s%s", step.line, indent(step.want()), indent(o.text), o.detail)
				if o.failed {
					// Later steps depend on this one and would each time out.
					t.Fatalf("Pods:\n%s", lab.describe(p))
				}
			}
		})
	}
}

func requireRoot(t *testing.T) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Fatal("this test creates namespaces and must run as root")
	}
}
