package volume

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/internal/project/inplace"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestAssignPaths(t *testing.T) {
	here := filepath.ToSlash(t.TempDir())
	t.Chdir(here)
	project := func(name, dir string, paths ...string) live.Placement {
		p := live.Placement{Metadata: metav1.ObjectMeta{Namespace: name}}
		p.Spec = inplace.Spec{Directory: dir, Home: "/home/ana"}
		for _, path := range paths {
			p.Spec.Add(inplace.Path{Path: path})
		}
		return p
	}
	projects := []live.Placement{
		project("shop", here+"/shop", here+"/shop/pgdata"),
		project("proxy", here+"/proxy", here+"/proxy/logs"),
		project("remote", "/srv/remote", "/srv/remote/data"),
	}

	for _, tt := range []struct {
		args, selected string
		want           map[string][]string
		err            string
	}{
		{args: "./shop/pgdata ./proxy", want: map[string][]string{"shop": {here + "/shop/pgdata"}, "proxy": {here + "/proxy"}}},
		{args: ".", want: map[string][]string{"shop": {here}, "proxy": {here}}},
		{args: "./data ~/files", selected: "remote", want: map[string][]string{"remote": {"/srv/remote/data", "/home/ana/files"}}},
		{args: "./data", selected: "blog", err: "project blog does not run in place"},
		{args: "./data", err: "no project in place mounts"},
	} {
		got, err := assignPaths(strings.Fields(tt.args), projects, tt.selected)
		if (err == nil) != (tt.err == "") || err != nil && !strings.Contains(err.Error(), tt.err) {
			t.Errorf("%s: got the error %v, want %q", tt.args, err, tt.err)
		}
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tt.args, diff)
		}
	}
}

func TestPlanStatesTheOutageAndTheSize(t *testing.T) {
	plan := &skeinv1.PathMovePlan{Services: []string{"db", "web"}, Paths: []*skeinv1.PlannedPath{
		{Path: "/srv/shop/pgdata", Claim: "dir-pgdata", Bytes: 3 << 30}, {Path: "/srv/shop/empty", Claim: "dir-empty"},
	}}

	for back, want := range map[bool]string{
		false: `Project shop:
  Copy /srv/shop/pgdata (3Gi) to persistentvolumeclaim/dir-pgdata.
  Copy /srv/shop/empty (0B) to persistentvolumeclaim/dir-empty.
  These services run during the copy, and stop for its last changes: db, web.
  Each copied path is renamed, so your own backups of it end.
  If a service writes to one, an undo can no longer return the data of earlier releases.
`,
		true: `Project shop:
  Copy persistentvolumeclaim/dir-pgdata (3Gi) to /srv/shop/pgdata.
  Copy persistentvolumeclaim/dir-empty (size unknown) to /srv/shop/empty.
  These services stay stopped for the whole copy: db, web.
  Each claim is then deleted, so skein's backups and failover of its data end.
`,
	} {
		if diff := cmp.Diff(want, describePlan("shop", plan, back)); diff != "" {
			t.Errorf("back is %t (-want +got):\n%s", back, diff)
		}
	}

	if got := describePlan("shop", &skeinv1.PathMovePlan{}, false); got != "" {
		t.Errorf("an empty plan is described as %q", got)
	}
}
