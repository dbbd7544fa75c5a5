package cli

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/cmd/snapshot"
	"github.com/skein-dev/skein/cli/internal/clierr"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
	"github.com/skein-dev/skein/proto/snapshotfile"
)

// RestoreSnapshot recreates two Jobs and reports a third as unchanged.
func (f *fake) RestoreSnapshot(_ context.Context, stream skeinv1connect.ClusterServiceRestoreSnapshotServerStream) (*skeinv1.RestoreSnapshotResponse, error) {
	for {
		if _, err := stream.Receive(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, err
		}
	}
	out := &skeinv1.RestoreSnapshotResponse{}
	for name, action := range map[string]string{"deleted": "created", "finished": "created", "existing": "unchanged"} {
		out.Applied = append(out.Applied, &skeinv1.Applied{Object: &skeinv1.ObjectRef{Kind: "job", Namespace: "default", Name: name}, Action: action})
	}
	return out, nil
}

func TestSnapshotRestoreWarnsAboutJobs(t *testing.T) {
	file := filepath.Join(t.TempDir(), "c.snap")
	_, _, err := snapshot.Save(file, func(w io.Writer) error {
		out, err := snapshotfile.NewWriter(w, &skeinv1.SnapshotHeader{Counts: map[string]uint64{"Job": 4}})
		if err != nil {
			return err
		}
		for name, body := range map[string]string{
			"deleted": `{}`, "existing": `{}`, "scheduled": `{"metadata":{"ownerReferences":[{"kind":"CronJob"}]}}`,
			"finished": `{"status":{"conditions":[{"type":"Complete","status":"True"}]}}`,
		} {
			if err := out.Add(&logv1.Object{Key: &logv1.Key{Kind: "Job", Namespace: "default", Name: name}, Body: []byte(body)}); err != nil {
				return err
			}
		}
		return out.Close()
	})
	if err != nil {
		t.Fatal(err)
	}
	for flag, tt := range map[string]struct {
		code, warnings int
		outcome        string
	}{
		"":          {clierr.ExitUsage, 2, "it would run again unless it still exists in the cluster"},
		"--dry-run": {0, 1, "it would run again"},
		"--yes":     {0, 1, "it will run again"},
	} {
		shown := onTerminal(t, newFake(), "snapshot restore "+file+" "+flag).waitForExit(tt.code)
		want := "warning: job/deleted was unfinished when the snapshot was saved, but may have finished since: " + tt.outcome
		if !shows(shown, want) || strings.Count(shown, "warning:") != tt.warnings {
			t.Errorf("with %q the terminal shows:\n%s\nwant %d warnings, one of them %q", flag, shown, tt.warnings, want)
		}
	}
}
