package diagnose_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object/directory"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
)

// directoryState has a snapshot of one host path for each ID, under that name.
func directoryState(path string, ids ...string) *directory.State {
	s := &directory.State{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: directory.Name, UID: "directories"}}
	for _, id := range ids {
		s.Snapshots = append(s.Snapshots, directory.Snapshot{
			Snapshot: storage.Snapshot{ID: id, Name: id, Phase: storage.SnapshotReady, Nodes: []string{"n1"}},
			Members:  []directory.Member{{Name: path, Label: path, Node: "n1"}},
		})
	}
	return s
}

func TestStatusOfDirectoryRevert(t *testing.T) {
	w := apitest.New(t)
	s := directoryState("/srv/my data", "old", "before-r1")
	r := &directory.Revert{Request: "r1", Snapshot: "old", Directories: []string{"/srv/my data"}, Phase: directory.RevertWriting, Since: time.Now()}
	problem := func(topic string) (summary, remedy string, transient bool) {
		w.Put(s)
		for _, p := range overviewOf(t, w).Problems {
			if p.ID == "default/directories:"+topic {
				return p.Summary, p.Remedy, p.Transient
			}
		}
		return "", "", false
	}

	s.Revert = r
	if summary, _, transient := problem("revert"); !transient {
		t.Errorf("a running revert is not transient: %q", summary)
	}

	r.Problem = "the disk is full"
	summary, remedy, transient := problem("revert")
	wantPhrases(t, summary, "is stuck: the disk is full", "Pods stay stopped")
	if transient || remedy != "skein volume revert '/srv/my data' before-r1 -n default" {
		t.Errorf("a stuck revert has the remedy %q, and is transient: %t", remedy, transient)
	}

	s.Revert = nil
	s.LastRevert = r
	r.Ended = time.Now()
	summary, _, _ = problem("revert-r1")
	wantPhrases(t, summary, "has failed: the disk is full", `"skein volume revert '/srv/my data' old -n default"`)

	r.Ended = time.Now().Add(-time.Hour)
	if summary, _, _ := problem("revert-r1"); summary != "" {
		t.Errorf("an old failure is still a problem: %q", summary)
	}
}

func TestDirectoriesWithoutSnapshotsAreNoProblem(t *testing.T) {
	w := apitest.New(t)
	problems := len(overviewOf(t, w).Problems)

	s := directoryState("/srv/data", "first", "second")
	for i := range s.Snapshots {
		s.Snapshots[i].Members[0].Problem = "its snapshot was lost: the disk was full"
		s.Snapshots[i].Members[0].Lost = time.Now()
	}
	s.Unsaved = []directory.Member{{Name: "/srv/films", Problem: "it is too large"}, {Name: "/srv/socket", Problem: "it has no data", Quiet: true}}
	w.Put(s)

	o := overviewOf(t, w)
	wantPhrases(t, o.Text(), "an undo cannot return /srv/films, because it is too large", "can no longer return to /srv/data@first, /srv/data@second")
	if len(o.Problems) != problems || len(o.Notices) != 1 || strings.Contains(o.Text(), "socket") {
		t.Errorf("got the notices %+v, want only one for the loss, and no problem:\n%s", o.Notices, o.Text())
	}
}

func TestAdviceIncludesSavedDirectories(t *testing.T) {
	p, h := startTrial(t)
	spec := &p.Web.Spec.Template.Spec
	spec.Volumes = []corev1.Volume{{Name: "media", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/media"}}}}
	spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "media", MountPath: "/media"}}
	p.Put(p.Web)
	p.Put(directoryState("/srv/media", "s2"))

	h.Releases[0].Data = &release.Data{Directories: &release.DirectoryData{Names: []string{"/srv/media"}, State: storage.ClaimSaved, Snapshot: "s2"}}
	h.Trial.Phase = release.TrialRepeating
	h.Trial.Stuck = "service web failed"
	h.Run = &release.Run{ID: h.Trial.ID, Number: h.Trial.Number}
	p.Put(h)

	wantPhrases(t, overviewOf(t, p.World).Text(), "undo --data --to-revision 1", "returns to the earlier code and data, and sets aside everything written to /srv/media")
}
