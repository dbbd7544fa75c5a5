package snapshot

import (
	"bytes"
	"io"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/snapshotfile"
)

func TestSnapshotWarnsAboutRollbacks(t *testing.T) {
	_, rollbacks, err := Save(filepath.Join(t.TempDir(), "c.snap"), func(w io.Writer) error {
		out, err := snapshotfile.NewWriter(w, &skeinv1.SnapshotHeader{Counts: map[string]uint64{"Deployment": 3}})
		if err != nil {
			return err
		}
		for name, reason := range map[string]string{"good": "NewRevisionAvailable", "bad": "RolledBack", "hangs": "ReplicaSetUpdated"} {
			pods := map[string]int{"hangs": 3}[name]
			body := `{"status":{"replicas":` + strconv.Itoa(pods) + `,"updatedReplicas":` + strconv.Itoa(pods/2) + `,"conditions":[{"type":"Available","reason":"x"},{"type":"Progressing","reason":"` + reason + `"}]}}`
			if err := out.Add(&logv1.Object{Key: &logv1.Key{Kind: "Deployment", Namespace: "shop", Name: name}, Body: []byte(body)}); err != nil {
				return err
			}
		}
		return out.Close()
	})
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	s := &cmdutil.Session{Stderr: &b}
	noteRolledBack(s, rollbacks)
	if got := b.String(); strings.Count(got, "note: ") != 2 || !strings.Contains(got, "deployment/bad in shop is incomplete") || !strings.Contains(got, "deployment/hangs in shop is incomplete") {
		t.Errorf("noteRolledBack printed:\n%s\nwant one note each for deployment/bad and deployment/hangs", got)
	}
	applied := func(action string) []*skeinv1.Applied {
		return []*skeinv1.Applied{{Object: &skeinv1.ObjectRef{Kind: "deployment", Namespace: "shop", Name: "bad"}, Action: action}}
	}
	if n := len(filterCreated(rollbacks, applied("created"))); n != 1 {
		t.Errorf("got %d warnings for a recreated Deployment, want 1", n)
	}
	for _, action := range []string{"unchanged", "created with revision 2, the last complete one"} {
		if n := len(filterCreated(rollbacks, applied(action))); n != 0 {
			t.Errorf("action %q: got %d warnings, want 0", action, n)
		}
	}
}
