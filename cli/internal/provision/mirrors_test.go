package provision

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/cli/internal/mirrordefault"
)

// interruptCreation makes a the only node of a cluster whose default is pending.
func (w *world) interruptCreation() {
	w.enroll(w.a)
	w.a.mirrorChoice = mirrorPending
	w.classes = &mirrordefault.Classes{}
}

// completeCluster makes all hosts nodes of a cluster whose class has a state.
func (w *world) completeCluster(state mirrordefault.State) {
	w.enroll(w.hosts...)
	w.classes = &mirrordefault.Classes{State: state}
}

// planMirrorTest returns the plan after setup has changed the hosts.
func planMirrorTest(t *testing.T, setup func(*world)) *plan {
	t.Helper()
	w := newWorld()
	setup(w)
	w.probe()

	p, errs := newPlan(&w.survey)
	if len(errs) > 0 {
		t.Fatal(errs)
	}
	return p
}

func runMirrorTests(t *testing.T, wantOn bool, tests []planTest) {
	t.Parallel()
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			p := planMirrorTest(t, tt.setup)
			got := strings.Join(strings.Fields(p.describe("config")+strings.Join(p.warnings, "\n")+"\n"+p.mirrors.advice), " ")
			if p.mirrors.turnOn != wantOn || strings.Contains(got, "To decline, pass --no-mirror") != wantOn {
				t.Errorf("turnOn is %t, want %t:\n%s", p.mirrors.turnOn, wantOn, got)
			}

			for _, want := range tt.want {
				if text, absent := strings.CutPrefix(want, "!"); strings.Contains(got, text) == absent {
					t.Errorf("got:\n%s\nwant: %s", got, want)
				}
			}
		})
	}
}

func TestPlanMirrorsNewCluster(t *testing.T) {
	runMirrorTests(t, true, []planTest{
		{"three hosts", func(*world) {}, []string{
			"Volumes: mirrored by default", "Writes are slower", "Pods with volumes pause if two nodes are lost at once", "--no-mirror", "!hint:",
		}},
		{"one host", func(w *world) { w.hosts = w.hosts[:1] }, []string{"Volumes: one copy each", "than on a plain directory", "!witness"}},
		{"one host, interrupted", func(w *world) {
			w.hosts = w.hosts[:1]
			w.interruptCreation()
		}, []string{"Volumes: one copy each"}},
		{"two hosts", func(w *world) { w.hosts = w.hosts[:2] }, []string{"Volumes: directories, each with a replica", "witness"}},
		{"an old release is replaced", func(w *world) { w.b.format = 13 }, nil},
		{"a host's earlier cluster declined", func(w *world) { w.b.mirrorChoice = mirrorDeclined }, nil},
		{"interrupted", (*world).interruptCreation, []string{"existing cluster of root@a", "!hint:"}},
		{"interrupted, and the agent is stopped", func(w *world) {
			w.interruptCreation()
			w.a.service = "inactive"
			w.nodes = nil
			w.classes = nil
		}, nil},
	})
}

func TestPlanExplainsNewClusterWithoutMirrors(t *testing.T) {
	runMirrorTests(t, false, []planTest{
		{"declined", func(w *world) {
			w.NoMirror = true
			w.b.report.MirrorProblem = "no fuse"
		}, []string{"Volumes: not mirrored by default", "!no fuse", "!hint:"}},
		{"one host declines", func(w *world) {
			w.hosts = w.hosts[:1]
			w.NoMirror = true
		}, []string{"Volumes: directories root@a"}},
		{"one unsupported host", func(w *world) {
			w.hosts = w.hosts[:1]
			w.a.report.MirrorProblem = "no fuse"
		}, []string{"Volumes: directories, because", "root@a: no fuse"}},
		{"unsupported hosts", func(w *world) {
			w.b.report.MirrorProblem = "no fuse"
			w.c.report.MirrorProblem = "no mke2fs"
		}, []string{"a host does not support mirroring", "root@b: no fuse", "root@c: no mke2fs"}},
		{"interrupted, then declined", func(w *world) {
			w.interruptCreation()
			w.NoMirror = true
		}, []string{"Volumes: not mirrored by default"}},
		{"declined, then interrupted", func(w *world) {
			w.interruptCreation()
			w.a.mirrorChoice = mirrorDeclined
		}, []string{"!hint:"}},
	})
}

func TestPlanKeepsDefaultOfExistingCluster(t *testing.T) {
	const advice = `to mirror new volumes, run "skein volume mirror --default"`

	runMirrorTests(t, false, []planTest{
		{"no default", func(w *world) { w.completeCluster(mirrordefault.Absent) }, []string{advice, "--all", "!Volumes:"}},
		{"turned off", func(w *world) { w.completeCluster(mirrordefault.Off) }, []string{advice}},
		{"on", func(w *world) { w.completeCluster(mirrordefault.On) }, []string{"!mirror"}},
		{"reserving", func(w *world) { w.completeCluster(mirrordefault.Reserving) }, []string{
			`only the space of their data, run "skein volume mirror --default"`,
		}},
		{"unlisted nodes count", func(w *world) {
			w.completeCluster(mirrordefault.Absent)
			w.hosts = w.hosts[:1]
		}, []string{advice}},
		{"one node", func(w *world) {
			w.hosts = w.hosts[:1]
			w.completeCluster(mirrordefault.Absent)
		}, []string{"!Volumes:"}},
		{"a second node joins", func(w *world) {
			w.hosts = w.hosts[:2]
			w.enroll(w.a)
			w.classes = &mirrordefault.Classes{State: mirrordefault.On}
		}, []string{"those with one copy get no mirror", "witness"}},
		{"one copy gets a mirror", func(w *world) {
			w.enroll(w.a)
			w.classes = &mirrordefault.Classes{State: mirrordefault.On}
		}, []string{"those with one copy get a mirror, and no container restarts", "!witness"}},
		{"two nodes", func(w *world) {
			w.hosts = w.hosts[:2]
			w.completeCluster(mirrordefault.Absent)
		}, []string{"!mirror"}},
		{"another default class", func(w *world) {
			w.completeCluster(mirrordefault.Absent)
			w.classes.Others = []string{"nas"}
		}, []string{"!mirror"}},
		{"declined", func(w *world) {
			w.completeCluster(mirrordefault.Absent)
			w.NoMirror = true
		}, []string{"!mirror"}},
		{"declined too late", func(w *world) {
			w.completeCluster(mirrordefault.On)
			w.NoMirror = true
		}, []string{"--default --off"}},
		{"an unsupported host joins", func(w *world) {
			w.enroll(w.a, w.b)
			w.classes = &mirrordefault.Classes{State: mirrordefault.On}
			w.c.report.MirrorProblem = "no fuse"
		}, []string{"root@c: no fuse"}},
		{"one node grows to three", func(w *world) {
			w.interruptCreation()
			w.a.mirrorChoice = noMirrorChoice
		}, []string{advice}},
		{"interrupted, then turned off", func(w *world) {
			w.interruptCreation()
			w.classes.State = mirrordefault.Off
		}, nil},
		{"interrupted, then given another default class", func(w *world) {
			w.interruptCreation()
			w.classes.Others = []string{"nas"}
		}, nil},
		{"interrupted, then extended by hand", func(w *world) {
			w.interruptCreation()
			w.nodes = append(w.nodes, node{name: "d", ready: true})
		}, []string{advice}},
	})
}

func TestPlanRecordsMirrorChoice(t *testing.T) {
	for name, tt := range map[string]struct {
		setup func(*world)
		want  map[string]mirrorChoice // by new node
	}{
		"new cluster": {func(*world) {}, map[string]mirrorChoice{"a": mirrorPending, "b": "", "c": ""}},
		"two hosts":   {func(w *world) { w.hosts = w.hosts[:2] }, map[string]mirrorChoice{"a": mirrorPending, "b": ""}},
		"declined": {
			func(w *world) { w.NoMirror = true },
			map[string]mirrorChoice{"a": mirrorDeclined, "b": mirrorDeclined, "c": mirrorDeclined},
		},
		"interrupted": {(*world).interruptCreation, map[string]mirrorChoice{"b": "", "c": ""}},
	} {
		t.Run(name, func(t *testing.T) {
			p := planMirrorTest(t, tt.setup)
			got := map[string]mirrorChoice{}
			for _, st := range p.with(create, join) {
				got[st.name] = p.mirrorChoiceFor(st)
			}

			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("choices (-want +got):\n%s", diff)
			}
		})
	}
}

func TestFactsHaveMirrorChoice(t *testing.T) {
	if !strings.Contains(factsScript, `"mirror-default=$(cat `+mirrorChoiceFile+`)"`) {
		t.Errorf("facts.sh does not read %s", mirrorChoiceFile)
	}
	if got := parseFacts("mirror-default=pending\n", time.Now()).mirrorChoice; got != mirrorPending {
		t.Errorf("got the choice %q, want %q", got, mirrorPending)
	}
}
