package backup

import (
	"context"
	"log/slog"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// busyVolumes makes a busy liveGroup commit after each block that a backup reads.
type busyVolumes struct {
	Volumes
	group *liveGroup
}

func (v busyVolumes) Capture(ctx context.Context, members []replication.Member, dst []replication.Destination) (*replication.Capture, time.Time, error) {
	for i := range dst {
		dst[i] = busyDestination{dst[i], v.group}
	}
	return v.Volumes.Capture(ctx, members, dst)
}

type busyDestination struct {
	replication.Destination
	group *liveGroup
}

func (d busyDestination) Block(index int, data []byte) error {
	if d.group.busy {
		d.group.must(d.group.commit())
	}
	return d.Destination.Block(index, data)
}

func TestDirectoriesAreStoredInPacks(t *testing.T) {
	g := newLiveGroup(t)
	g.must(g.write("table", 0, randomBytes(100_000)))
	w := newFixture(t)
	disk := DiskVolumes(&volume.Store{ReplicaStore: replication.Open(g.dir)}, func() freeze.Pods { return g }, slog.New(slog.DiscardHandler))

	for id, unfrozen := range map[string]bool{first: false, second: true} {
		g.busy = true
		g.must(g.commit())
		g.onHook = func(string) bool { return unfrozen }
		g.onFreeze = func() error {
			g.busy = false
			g.record()
			if unfrozen {
				return replication.ErrFreeze
			}
			return nil
		}

		req := w.groupRequest(id)
		members := []*skeinv1.StoreVolumeRequest{req, req.GetOthers()[0]}
		for i, claim := range liveClaims {
			members[i].Source = &skeinv1.BackupSource{Volume: claim, Generation: 1, Claim: "default/" + claim}
		}
		w.backups.cfg.Mirrors = nil
		w.backups.cfg.Volumes = busyVolumes{disk, g}
		out := must(w.backups.Store(t.Context(), req))
		if slices.Contains(out.GetNotices(), backupsource.UnfrozenWarning) != unfrozen {
			t.Errorf("%s: got the notices %q, want a warning: %v", id, out.GetNotices(), unfrozen)
		}

		w.backups.cfg.Volumes = w.fakeVolumes
		for i, claim := range liveClaims {
			target := members[i].GetTarget()
			list := must(w.backups.List(t.Context(), target))
			listed := list[slices.IndexFunc(list, func(b *skeinv1.StoredBackup) bool { return b.GetId() == id })]
			filled := must(w.backups.Fill(t.Context(), &skeinv1.FillVolumeStart{Volume: claim + id, Target: target, From: id}, nil))
			if listed.GetUnfrozen() != unfrozen || filled.GetUnfrozen() != unfrozen {
				t.Errorf("%s of %s: listed %v and restored %v, want the mark: %v", id, claim, listed, filled, unfrozen)
			}
			if diff := cmp.Diff(g.want[claim], g.describe(filepath.Join(w.dir, claim+id))); diff != "" {
				t.Errorf("%s of %s (-want +got):\n%s", id, claim, diff)
			}
		}
	}
}

func TestOnlyVersionsOfExpiredBackupsArePurged(t *testing.T) {
	t.Parallel()
	day := func(n int) time.Time { return timeOf(first).AddDate(0, 0, n) }
	dir := &directory{target: &skeinv1.BackupTarget{Prefix: "p/"}}
	name := func(n int) string { return formatID(day(n)) + "-000000" }
	backup := func(volume string, n int) *storedBackup {
		b := dir.newPacked(volume, name(n))
		b.files[archiveSuffix] = day(n)
		return b
	}
	isExpired := dir.expiredVersions([]*storedBackup{backup("earlier", 20), backup("v", 100)}, day(70))

	for _, tt := range []struct {
		key     string
		written int
		want    bool
	}{
		{"p/v/" + name(60) + "/packs.txt", 60, true},
		{"p/v/" + name(80) + "/backup.json", 80, false}, // deleted within the retention period
		{"p/v/packs/set/a.age", 60, true},
		{"p/v/packs/set/a.age", 65, false}, // a backup of day 71 may need it
		{"p/earlier/packs/set/a.age", 15, false},
		{"p/earlier/packs/set/a.age", 5, true},
		{"p/earlier/" + name(20) + "/key.txt.age", 20, false},
		{"p/v/unrelated", 0, false},
	} {
		if got := isExpired(tt.key, day(tt.written)); got != tt.want {
			t.Errorf("%s, written on day %d: expired = %v, want %v", tt.key, tt.written, got, tt.want)
		}
	}
}

func FuzzParseKey(f *testing.F) {
	f.Add("p/v/" + first + "-5f3a9c/backup.json.damaged")
	f.Add("p/v/" + first + "-full.tar.zst.sha256")
	f.Add("p/../" + first + "-5f3a9c/packs.txt")
	dir := &directory{target: &skeinv1.BackupTarget{Prefix: "p/"}}
	f.Fuzz(func(t *testing.T, key string) {
		backup, _ := dir.parseKey(key)
		if backup == nil {
			return
		}
		if again, suffix := dir.parseKey(backup.key); !isVolumeID(backup.volume) || again.key != backup.key || suffix != archiveSuffix {
			t.Errorf("parseKey(%q) = %+v, which does not round-trip", key, backup)
		}
	})
}
