package agenttest

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	releasekind "github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// projectRecords is the stored state of mirrored volumes, snapshots, releases and previews.
type projectRecords struct {
	Mirrors   map[string]mirrorstate.Record
	Snapshots []storage.Snapshot // the ready ones of thin volumes
	Histories []*releasekind.History
	Previews  []*cluster.ProjectCopy
}

func readProjectRecords(store *state.Store) projectRecords {
	records := projectRecords{
		Mirrors:   mirrorRecords(store),
		Histories: decoded[releasekind.History](store, releasekind.KindHistory),
		Previews:  decoded[cluster.ProjectCopy](store, cluster.KindProjectCopy),
	}
	for _, v := range decoded[storage.VolumeState](store, object.KindVolumeState) {
		if v.Mirror == nil || !v.Mirror.Record.Thin {
			continue
		}
		for _, snapshot := range v.Mirror.Snapshots {
			if snapshot.Phase == storage.SnapshotReady {
				records.Snapshots = append(records.Snapshots, snapshot)
			}
		}
	}
	return records
}

// similarExpiry allows for the countdown, and for the outage that delays it.
func similarExpiry(a, b cluster.CopyExpiry) bool {
	const margin = 10 * time.Minute
	return a.ID == b.ID && (a.Remaining-b.Remaining).Abs() < margin && a.At.Sub(b.At.Time).Abs() < margin
}

// The fixture has the project "blog", with three applies, an undo and a snapshot, and a preview of it.
// From release 0.6.0 on, it also has a project with trials.
func TestUpgradeFromReleaseKeepsProjectRecords(t *testing.T) {
	t.Parallel()
	for _, r := range []release{release14, release15, release16} {
		t.Run(string(r), r.testProjectRecords)
	}
}

func (r release) testProjectRecords(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	r.unpack(t, root)
	want := readProjectRecords(readReleased(t, filepath.Join(root, "n1")).Store)

	for _, reason := range []storage.SnapshotReason{storage.SnapshotByUser, storage.SnapshotBeforeRevert, storage.SnapshotBeforeRelease} {
		if !slices.ContainsFunc(want.Snapshots, func(s storage.Snapshot) bool { return s.Reason == reason }) {
			t.Errorf("the snapshots of thin volumes are %+v, want one with the reason %q", want.Snapshots, reason)
		}
	}
	if len(want.Previews) != 1 || want.Previews[0].Expiry == nil {
		t.Fatalf("the previews are %+v, want one that expires", want.Previews)
	}
	preview := want.Previews[0]
	if left := preview.Expiry.Remaining.Round(time.Hour); preview.Source != "blog" || left != 72*time.Hour {
		t.Errorf("the preview is of %q and has %v left, want blog and three days", preview.Source, left)
	}

	r.inCluster(t, func(c *Cluster) {
		time.Sleep(30 * time.Second)
		c.checkReleasedHistory()

		got := readProjectRecords(c.stores.latest())
		for i, snapshot := range got.Snapshots {
			if hasReason := snapshot.KeptAs != ""; hasReason == snapshot.KeptByUser() {
				c.fail("snapshot %s is kept as %q", snapshot.Name, snapshot.KeptAs)
			}
			if r == release14 { // it stored no such reason
				got.Snapshots[i].KeptAs = ""
			}
		}

		ignoreVersion := cmpopts.IgnoreFields(cluster.ProjectCopy{}, "ResourceVersion") // the leader stores the countdown
		if diff := cmp.Diff(want, got, ignoreVersion, cmp.Comparer(similarExpiry)); diff != "" {
			c.fail("stored records (-released +now):\n%s", diff)
		}
	})
}

// checkReleasedHistory lists the releases of the project "blog", and plans an undo. The plan needs the
// encrypted objects of its target.
func (c *Cluster) checkReleasedHistory() {
	var (
		list *skeinv1.ListReleasesResponse
		plan *skeinv1.UndoPlan
	)
	c.callAPI(func(ctx context.Context, p *apiClient) (err error) {
		list, err = p.ListReleases(ctx, &skeinv1.ListReleasesRequest{Namespace: "blog"})
		if err != nil {
			return err
		}
		plan, err = p.UndoRelease(ctx, &skeinv1.UndoReleaseRequest{Namespace: "blog", To: 1})
		return err
	})

	type entry struct {
		Number          int64
		Outcome, Origin string
		HasData         bool
	}
	want := []entry{
		{Number: 4, Outcome: "succeeded", Origin: "undo to release 2 with its data"},
		{Number: 3, Outcome: "succeeded", HasData: true},
		{Number: 2, Outcome: "succeeded", HasData: true},
		{Number: 1, Outcome: "succeeded", HasData: true},
	}
	var got []entry
	for _, r := range list.GetReleases() {
		got = append(got, entry{r.GetNumber(), r.GetOutcome(), r.GetOrigin(), r.GetDataUntil() != 0})
	}
	if diff := cmp.Diff(want, got); diff != "" {
		c.fail("releases (-want +got):\n%s", diff)
	}

	var changes []string
	for _, change := range plan.GetChanges() {
		changes = append(changes, fmt.Sprintf("%s/%s %s", change.GetObject().GetKind(), change.GetObject().GetName(), change.GetAction()))
	}
	if !slices.Contains(changes, "deployment/web configured") {
		c.fail("an undo to release 1 has the changes %q, want one of deployment/web", changes)
	}
}
