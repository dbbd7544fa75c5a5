package clusterbackups_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/backup/blocks"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func stuckTrial() *release.Trial {
	return &release.Trial{Phase: release.TrialUndoing, Stuck: "the snapshot was lost", Claims: []string{"data", "wal"}}
}

func TestBackupOmitsStuckTrial(t *testing.T) {
	w := startShop(t)
	w.Backend.Cfg.Backups = &flakyArchiver{}
	w.MustApply("{apiVersion: v1, kind: ConfigMap, metadata: {name: unrelated}}\n---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: undecided, namespace: shop}}")
	w.PutTrial("shop", stuckTrial())

	// An archive cannot be marked as incomplete, so it has the project as it is.
	w.mustExport("")

	var sent strings.Builder
	record, _ := partialBackup{world: w, sent: &sent}.mustCreate()
	if objects := sent.String(); !strings.Contains(objects, "unrelated") || strings.Contains(objects, "undecided") {
		t.Errorf("want only the objects of other namespaces, got:\n%s", objects)
	}
	if len(record.Claims) != 0 || len(record.Missing) != 2 {
		t.Errorf("an incremental backup has %d claims and lacks %d, want it to lack both", len(record.Claims), len(record.Missing))
	}
}

func TestStuckTrialAllowsOnlyRestores(t *testing.T) {
	w := startShop(t)
	ctx := t.Context()
	before := w.mustExport("")
	w.PutTrial("shop", stuckTrial())
	conn := w.Dial(w.Server.SocketHandler(), "")
	volumes := skeinv1connect.NewVolumeBackupServiceClient(conn)
	previews := skeinv1connect.NewProjectCopyServiceClient(conn)

	for name, err := range map[string]error{
		"namespace": apitest.ErrorOf(w.export("shop")),
		"export":    apitest.FirstError(volumes.SaveVolume(ctx, &skeinv1.SaveVolumeRequest{Namespace: "shop", Claim: "data"})),
		"manual":    apitest.ErrorOf(volumes.RunBackup(ctx, &skeinv1.RunBackupRequest{Namespace: "shop", Claim: "data"})),
		"scheduled": apitest.ErrorOf(w.Server.StoreVolume(ctx, "n1", &skeinv1.StoreVolumeRequest{Source: &skeinv1.BackupSource{Claim: "shop/data"}})),
		"preview":   apitest.ErrorOf(previews.FillProjectCopy(ctx, &skeinv1.FillProjectCopyRequest{Project: "shop-1", Source: "shop"})),
	} {
		if !strings.Contains(fmt.Sprint(err), "project shop is closed") {
			t.Errorf("%s: got %v, want a refusal because of the trial", name, err)
		}
	}
	w.mustRestore(before, &request{Phase: skeinv1.RestorePhase_RESTORE_PHASE_PLAN, Replace: true})
}

func TestVolumeRestoreWaitsUnlessTrialIsStuck(t *testing.T) {
	w := startShop(t)
	running := stuckTrial()
	running.Stuck = ""

	for _, trial := range []*release.Trial{running, stuckTrial()} {
		w.PutTrial("shop", trial)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		_, err := w.Server.RestoreClaims(ctx, &skeinv1.RestoreVolumeStart{Namespace: "shop", Claim: "data", From: "latest"})
		cancel()

		// The claim has no bucket, so a restore that begins fails at once.
		if errors.Is(err, context.DeadlineExceeded) == trial.IsStuck() || strings.Contains(fmt.Sprint(err), "trial") {
			t.Errorf("stuck = %t: got %v", trial.IsStuck(), err)
		}
	}
}

// A lateArchiver reads its volumes at a given time, and calls meanwhile first.
type lateArchiver struct {
	archiver
	at        time.Time
	meanwhile func()
}

func (a *lateArchiver) ArchiveBlocks(_ context.Context, _ []*skeinv1.BackupSource, w blocks.Writer) (*skeinv1.SavedVolume, error) {
	a.meanwhile()
	saved := &skeinv1.SavedVolume{MomentUnixMs: a.at.UnixMilli(), Others: []*skeinv1.SavedClaim{{Claim: "shop/wal"}}}
	return saved, blocks.Write(w, []byte("rows"))
}

func TestTrialThatOvertakesABackup(t *testing.T) {
	for delay, wantMissing := range map[time.Duration]int{-time.Second: 0, time.Second: 2} {
		t.Run(delay.String(), func(t *testing.T) {
			w := startShop(t)
			trial := &release.Trial{Phase: release.TrialStarting, Paused: time.Now(), Claims: []string{"data", "wal"}}
			w.Backend.Cfg.Backups = &lateArchiver{at: trial.Paused.Add(delay), meanwhile: func() {
				if work := w.Backend.DataWorkOn("shop", trial.Claims); work != "" {
					t.Errorf("the trial would wait for %s", work)
				}
				w.PutTrial("shop", trial)
			}}

			record, _ := partialBackup{world: w}.mustCreate()
			if len(record.Missing) != wantMissing {
				t.Errorf("the backup lacks %d claims, want %d", len(record.Missing), wantMissing)
			}
		})
	}
}

func TestOnlyASecondRunChangesADirectoryDuringABackup(t *testing.T) {
	for phase, wantMissing := range map[release.TrialPhase]int{release.TrialStarting: 0, release.TrialRepeating: 2} {
		t.Run(string(phase), func(t *testing.T) {
			w := startShop(t)
			trial := &release.Trial{Phase: phase, Paused: time.Now(), Overlay: &release.Overlay{Claims: []string{"data", "wal"}}}
			w.Backend.Cfg.Backups = &lateArchiver{at: trial.Paused.Add(time.Second), meanwhile: func() { w.PutTrial("shop", trial) }}

			record, _ := partialBackup{world: w}.mustCreate()
			if len(record.Missing) != wantMissing {
				t.Errorf("the backup lacks %d claims, want %d", len(record.Missing), wantMissing)
			}
		})
	}
}
