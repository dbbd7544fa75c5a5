package clusterbackups_test

import (
	"context"
	"errors"
	"io"
	"iter"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/google/go-cmp/cmp"
	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/peer"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// flakyArchiver is a fake whose volumes have the same block. The archive of the claim failing ends
// with an error after that block.
type flakyArchiver struct {
	archiver
	failing  string // NAMESPACE/NAME
	attempts atomic.Int32
}

func (a *flakyArchiver) ArchiveBlocks(_ context.Context, sources []*skeinv1.BackupSource, w blocks.Writer) (*skeinv1.SavedVolume, error) {
	if err := blocks.Write(w, []byte("rows")); err != nil {
		return nil, err
	}
	if slices.ContainsFunc(sources, func(s *skeinv1.BackupSource) bool { return s.GetClaim() == a.failing }) {
		a.attempts.Add(1)
		return nil, errors.New("the disk failed")
	}
	return &skeinv1.SavedVolume{}, nil
}

// A partialBackup writes an incremental backup through the API, as the CLI does.
type partialBackup struct {
	*world
	waiting func(reason string)
	sent    *strings.Builder // receives the chunks of all parts; may be nil
}

func (p partialBackup) create() (*clusterbackup.Record, *clusterbackup.Contents, error) {
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, nil, err
	}
	inc := &clusterbackup.Incremental{Secret: make([]byte, 32), Fingerprint: []byte("key"), NewKey: func() (clusterbackup.Key, error) {
		return clusterbackup.NewKey(func(w io.Writer) (io.WriteCloser, error) { return age.Encrypt(w, identity.Recipient()) })
	}}
	w, err := clusterbackup.Begin(p.T.Context(), clusterbackup.Dir(p.T.TempDir()), inc, clusterbackup.Options{Time: time.Now(), Waiting: p.waiting})
	if err != nil {
		return nil, nil, err
	}

	return w.Export(func(ctx context.Context, key *blocks.Key, _ iter.Seq[blocks.ID], send func(*skeinv1.ExportClusterResponse) error) error {
		stream, err := p.client.ExportClusterBlocks(ctx)
		if err != nil {
			return err
		}
		defer stream.Close()
		stream.Send(&skeinv1.ExportClusterBlocksRequest{BlockKey: key[:], AllowHostPaths: true})
		stream.CloseSend()
		for {
			m, err := stream.Receive()
			if p.sent != nil {
				p.sent.Write(m.GetChunk())
			}
			if err == nil {
				err = send(m)
			}
			if err != nil || m.GetDone() {
				return err
			}
		}
	})
}

func (p partialBackup) mustCreate() (*clusterbackup.Record, *clusterbackup.Contents) {
	p.T.Helper()
	record, contents, err := p.create()
	if err != nil {
		p.T.Fatal(err)
	}
	return record, contents
}

func (w *world) editVolumeState(claim string, edit func(*storage.VolumeState)) {
	recorded := w.Backend.VolumeState(w.Backend.VolumeOf("shop", claim))
	edit(recorded)
	w.Put(recorded)
}

func TestExportSavesWhatItCan(t *testing.T) {
	layer := digest.FromString("layer").String()
	for name, tt := range map[string]struct {
		change         func(*world)
		failing        string
		saved, missing []string
		images         int
		reason         string
	}{
		"lost node": {
			change: func(w *world) { w.bind("data", "gone") },
			saved:  []string{"shop/wal"}, missing: []string{"shop/data"}, images: 1, reason: "on node gone, which is lost",
		},
		"missing volume": {
			change: func(w *world) {
				claim := w.claim("unused")
				claim.Spec.VolumeName = "pvc-gone"
				w.Put(claim)
			},
			saved: []string{"shop/data", "shop/wal"}, missing: []string{"shop/unused"}, images: 1, reason: "shop/unused is missing",
		},
		"missing data": {
			change: func(w *world) {
				w.editVolumeState("wal", func(s *storage.VolumeState) { s.MissingSince = time.Now() })
			},
			saved: []string{"shop/data"}, missing: []string{"shop/wal"}, images: 1, reason: "is missing from node n1",
		},
		// The next claim needs the block that the failed part has put.
		"failure within a part": {
			change: func(*world) {}, failing: "shop/data",
			saved: []string{"shop/wal"}, missing: []string{"shop/data"}, images: 1, reason: "the disk failed",
		},
		"missing layer": {
			change: func(w *world) { delete(w.blobs.data, layer) },
			saved:  []string{"shop/data", "shop/wal"}, reason: "image db:1 is unavailable",
		},
		"corrupt layer": {
			change: func(w *world) { w.blobs.data[layer] = "LAYER" },
			saved:  []string{"shop/data", "shop/wal"}, reason: "is corrupt",
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := startShop(t)
			w.Backend.Cfg.Backups = &flakyArchiver{failing: tt.failing}
			tt.change(w)

			record, contents := partialBackup{world: w}.mustCreate()
			if diff := cmp.Diff([][]string{record.HashClaims(tt.saved), record.HashClaims(tt.missing)}, [][]string{record.Claims, record.Missing}); diff != "" {
				t.Errorf("saved and missing claims (-want +got):\n%s", diff)
			}
			if got := len(contents.Of(clusterbackup.Image)); got != tt.images || got+record.MissingImages != 1 {
				t.Errorf("%d images were saved and %d are missing, want %d of 1 saved", got, record.MissingImages, tt.images)
			}
			var reasons []string
			for _, m := range contents.Missing {
				reasons = append(reasons, m.Reason)
			}
			for _, m := range contents.MissingImages {
				reasons = append(reasons, m.Reason)
			}
			if len(reasons) != 1 || !strings.Contains(reasons[0], tt.reason) {
				t.Errorf("reasons = %q, want one with %q", reasons, tt.reason)
			}
		})
	}
}

func TestHintForLostNodeConfirmsFailover(t *testing.T) {
	w := startShop(t)
	w.Backend.Cfg.Backups = &flakyArchiver{}
	w.bind("data", "gone")

	_, contents := partialBackup{world: w}.mustCreate()
	const want = `"skein volume failover data -n shop --node-is-off"`
	if len(contents.Missing) != 1 || !strings.Contains(contents.Missing[0].Hint, want) {
		t.Errorf("missing = %v, want a hint with %s", contents.Missing, want)
	}
}

func TestFailedGroupIsReadOnce(t *testing.T) {
	w := startShop(t)
	volumes := &flakyArchiver{failing: "shop/wal"}
	w.Backend.Cfg.Backups = volumes
	group := []string{w.claim("data").Spec.VolumeName, w.claim("wal").Spec.VolumeName}
	for _, claim := range []string{"data", "wal"} {
		w.editVolumeState(claim, func(s *storage.VolumeState) { s.Group = group })
	}

	_, contents := partialBackup{world: w}.mustCreate()
	want := []clusterbackup.MissingData{{Namespace: "shop", Claims: []string{"data", "wal"}, Reason: "the disk failed"}}
	if diff := cmp.Diff(want, contents.Missing); diff != "" || volumes.attempts.Load() != 1 {
		t.Errorf("the group was read %d times, want once; missing data (-want +got):\n%s", volumes.attempts.Load(), diff)
	}
}

// loseMirroredPrimary makes the claim data a mirrored volume with a mirror on n1, and with a primary
// on n2, which was lost at the given time.
func (w *world) loseMirroredPrimary(at time.Time, inSync bool) {
	node := peer.NewNode("n2", "f2", netip.MustParseAddrPort("192.0.2.2:7373"), "node2", at)
	node.Status.Conditions[0].Reason = core.ReasonNodeLost
	w.Put(node)

	volume := w.Backend.VolumeOf("shop", "data")
	metav1.SetMetaDataAnnotation(&volume.ObjectMeta, storage.AnnotationVolumeMirrored, "true")
	storage.SetVolumeNode(volume, "n2")
	w.Put(volume)
	w.editVolumeState("data", func(s *storage.VolumeState) {
		members := []mirrorstate.Member{{Image: "a", Node: "n2", InSync: true}, {Image: "b", Node: "n1", InSync: inSync}}
		s.Mirror = &storage.MirrorState{Record: mirrorstate.Record{Primary: "a", Members: members}}
	})
}

func TestExportWaitsForFailover(t *testing.T) {
	w := startShop(t)
	w.Backend.Cfg.Backups = &flakyArchiver{}
	w.loseMirroredPrimary(time.Now(), true)

	var reasons []string
	record, _ := partialBackup{world: w, waiting: func(reason string) {
		reasons = append(reasons, reason)
		volume := w.Backend.VolumeOf("shop", "data")
		storage.SetVolumeNode(volume, "n1")
		w.Put(volume)
	}}.mustCreate()
	if record.Incomplete() || !slices.Equal(reasons, []string{"waiting for the failover of shop/data"}) {
		t.Errorf("the backup lacks %v after the waits %q, want a complete one after one wait", record.Missing, reasons)
	}
}

func TestWaitForFailoverIsBounded(t *testing.T) {
	for name, tt := range map[string]struct {
		lostFor       time.Duration
		inSync, waits bool
	}{
		"failover that never ends": {0, true, true},
		"blocked failover":         {time.Hour, true, false},
		"no mirror in sync":        {0, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			w := startShop(t)
			w.Backend.Cfg.Backups = &flakyArchiver{}
			advance := w.StopClock()
			w.loseMirroredPrimary(time.Now().Add(-tt.lostFor), tt.inSync)

			waited := false
			record, _ := partialBackup{world: w, waiting: func(string) {
				waited = true
				advance(2 * time.Minute)
			}}.mustCreate()
			if waited != tt.waits || !slices.Equal(record.Missing, []string{record.HashClaim("shop/data")}) {
				t.Errorf("waited = %v, want %v; the backup lacks %v, want shop/data", waited, tt.waits, record.Missing)
			}
		})
	}
}

func TestExportListsHostDirectories(t *testing.T) {
	w := startShop(t)
	w.Backend.Cfg.Backups = &flakyArchiver{}
	hostPath := func(name string) corev1.Volume {
		return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/" + name}}}
	}
	w.Put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "p", UID: "p"}, Spec: corev1.PodSpec{
		Volumes:    []corev1.Volume{hostPath("srv"), hostPath("etc")},
		Containers: []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "srv"}, {Name: "etc", ReadOnly: true}}}},
	}})
	claim := w.claim("unused")
	claim.Spec.VolumeName = "disk"
	w.Put(claim)
	w.Put(&corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "disk", UID: "disk"}, Spec: corev1.PersistentVolumeSpec{
		PersistentVolumeSource: corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "/mnt"}},
	}})

	record, contents := partialBackup{world: w}.mustCreate()
	want := []string{"/srv of pod shop/p", "/mnt of persistentvolumeclaim shop/unused"}
	if diff := cmp.Diff(want, contents.HostPaths); diff != "" || record.Incomplete() {
		t.Errorf("Incomplete() = %v, want false; host directories (-want +got):\n%s", record.Incomplete(), diff)
	}
}
