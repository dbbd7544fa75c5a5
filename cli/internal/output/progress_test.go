package output

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/internal/clitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestProgressWithoutTerminal(t *testing.T) {
	var b strings.Builder
	p := NewProgress(&b, false, nil)
	p.Update("deployment/web", "", "0 of 2 ready")
	p.Update("deployment/web", "", "0 of 2 ready")
	p.Update("deployment/web", "pod/web-1 is ready on n1", "1 of 2 ready")
	p.Update("deployment/web", "rolling out", "")
	p.Done("deployment/web", "2 of 2 ready")
	want := "deployment/web: 0 of 2 ready\npod/web-1 is ready on n1\ndeployment/web: rolling out\ndeployment/web: 2 of 2 ready\n"
	if b.String() != want {
		t.Errorf("got:\n%swant:\n%s", b.String(), want)
	}
}

func TestProgressOnTerminal(t *testing.T) {
	var b strings.Builder
	p := NewProgress(&b, true, func() int { return 40 })
	p.Update("deployment/web", "", "0 of 2 ready")
	p.Update("deployment/api", "", "0 of 1 ready")
	if want := "deployment/web 0 of 2 ready · deployme…"; clitest.Screen(b.String()) != want {
		t.Errorf("screen %q, want %q", clitest.Screen(b.String()), want)
	}
	p.Update("deployment/web", "pod/web-1 is ready on n1", "1 of 2 ready")
	p.Done("deployment/api", "1 of 1 ready")
	want := "pod/web-1 is ready on n1\ndeployment/api: 1 of 1 ready\ndeployment/web 1 of 2 ready"
	if clitest.Screen(b.String()) != want {
		t.Errorf("screen:\n%s\nwant:\n%s", clitest.Screen(b.String()), want)
	}
	p.Done("deployment/web", "2 of 2 ready")
	if want := "pod/web-1 is ready on n1\ndeployment/api: 1 of 1 ready\ndeployment/web: 2 of 2 ready\n"; clitest.Screen(b.String()) != want {
		t.Errorf("screen:\n%s\nwant:\n%s", clitest.Screen(b.String()), want)
	}
}

func TestProgressPulls(t *testing.T) {
	slow := &skeinv1.ImagePull{
		Node: "n2", Image: "nginx:1.27", Layers: 7, LayersDone: 3, Bytes: 67_300_000, BytesDone: 41_200_000,
		Fetched: 36_200_000, ElapsedMs: 2000, From: []string{"n1"},
	}
	started := &skeinv1.ImagePull{Node: "n1", Image: "busybox"}
	pulled := &skeinv1.ImagePull{
		Node: "n2", Image: "nginx:1.27", Layers: 7, LayersDone: 7, Bytes: 67_300_000, BytesDone: 67_300_000,
		Fetched: 62_300_000, ElapsedMs: 3210, From: []string{"n1", "registry.example"}, Done: true,
	}
	failed := &skeinv1.ImagePull{Node: "n1", Image: "busybox", Done: true, Error: "no such image"}

	var b strings.Builder
	p := NewProgress(&b, true, func() int { return 100 })
	p.Update("deployment/web", "", "0 of 2 ready")
	p.UpdatePulls("deployment/web", []*skeinv1.ImagePull{started, slow})
	p.UpdatePulls("deployment/web", []*skeinv1.ImagePull{started, slow})
	want := "n1  pulling busybox\nn2  pulling nginx:1.27  3/7 layers  41.2 of 67.3 MB  18.1 MB/s  from n1\ndeployment/web 0 of 2 ready"
	if clitest.Screen(b.String()) != want {
		t.Errorf("screen:\n%s\nwant:\n%s", clitest.Screen(b.String()), want)
	}
	p.UpdatePulls("deployment/web", []*skeinv1.ImagePull{failed, pulled})
	p.Done("deployment/web", "2 of 2 ready")
	want = "n2 pulled nginx:1.27 in 3.2s: 62.3 MB from n1, registry.example\ndeployment/web: 2 of 2 ready\n"
	if clitest.Screen(b.String()) != want {
		t.Errorf("screen:\n%s\nwant:\n%s", clitest.Screen(b.String()), want)
	}

	b.Reset()
	p = NewProgress(&b, false, nil)
	p.UpdatePulls("deployment/web", []*skeinv1.ImagePull{started, slow})
	p.UpdatePulls("deployment/web", []*skeinv1.ImagePull{started, slow})
	p.UpdatePulls("deployment/web", []*skeinv1.ImagePull{failed, pulled})
	p.UpdatePulls("deployment/web", []*skeinv1.ImagePull{pulled})
	want = "n1 is pulling busybox\n" +
		"n2 is pulling nginx:1.27\n" +
		"n2 pulled nginx:1.27 in 3.2s: 62.3 MB from n1, registry.example\n"
	if b.String() != want {
		t.Errorf("got:\n%swant:\n%s", b.String(), want)
	}
}
