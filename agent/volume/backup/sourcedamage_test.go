package backup

import (
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/storage/damage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func damagedFiles(paths ...string) map[string]damage.Report {
	var report damage.Report
	for _, path := range paths {
		report.Files = append(report.Files, damage.File{Path: path})
	}
	return map[string]damage.Report{"v1": report}
}

func TestEveryKindOfBackupReportsDamagedData(t *testing.T) {
	t.Parallel()
	for _, withoutSnapshot := range []bool{false, true} {
		w := newFixture(t)
		mirrors := w.useMirrors()
		mirrors.unsupported = withoutSnapshot
		mirrors.damaged = damagedFiles("large")

		checkNotices := func(kind string, notices []string) {
			t.Helper()
			text := strings.Join(notices, "\n")
			if !strings.Contains(text, "1 damaged file") || strings.Contains(text, "large") {
				t.Errorf("%s: got the notices %q, want the damage without the file's name", kind, notices)
			}
		}
		checkSaved := func(kind string, saved *skeinv1.SavedVolume) {
			t.Helper()
			checkNotices(kind, saved.GetNotices())
			if d := saved.GetDamaged(); len(d) != 1 || !damage.ReportOf(d[0].GetReport()).Equal(mirrors.damaged["v1"]) {
				t.Errorf("%s: got the damage %v", kind, d)
			}
		}

		checkSaved("file", must(w.backups.Archive(t.Context(), testSource, io.Discard)))
		if withoutSnapshot { // the fake's Capture fails
			w.beforeUpgradeIsFinal()
		} else {
			file := &blockFile{stored: map[blocks.ID][]byte{}}
			checkSaved("blocks", must(w.backups.ArchiveBlocks(t.Context(), []*skeinv1.BackupSource{testSource}, blocks.NewWriter(&blocks.Key{}, file))))
		}

		stored := w.mustStore(t, first)
		checkNotices("bucket", stored.GetNotices())
		if listed := must(w.backups.List(t.Context(), w.target)); !stored.GetBackup().GetDamagedData() || !listed[0].GetDamagedData() {
			t.Errorf("the backup is not marked: stored %v, listed %v", stored, listed)
		}

		filled := must(w.backups.Fill(t.Context(), &skeinv1.FillVolumeStart{Volume: "v2", Target: w.target, From: first}, nil))
		if !strings.Contains(strings.Join(filled.GetNotices(), "\n"), "already damaged") || w.read(t, "v2/f") != "one" {
			t.Errorf("the restore returned %v, want the other files and a notice", filled)
		}
	}
}

func TestCacheIsNotSavedWithUnnamedDamage(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		report damage.Report
		caches int
	}{
		{damage.Report{Unused: true}, 1},
		{damage.Report{Files: []damage.File{{Path: "f"}}}, 1},
		{damage.Report{Files: []damage.File{{Path: "not found"}}}, 0},
		{damage.Report{Unnamed: true}, 0},
	} {
		w := newFixture(t)
		w.useMirrors().damaged = map[string]damage.Report{"v1": tt.report}
		must(w.archiveBlocks(t.Context(), 0))
		if got := len(w.caches()); got != tt.caches {
			t.Errorf("%+v: got %d caches, want %d", tt.report, got, tt.caches)
		}
	}
}

func TestRetentionKeepsTheLastIntactCopyOfEachFile(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	mirrors := w.useMirrors()

	// backUp creates one backup a day with each list of damaged files, and returns the days that remain.
	day := 0
	backUp := func(damaged ...string) (kept []int) {
		for _, files := range damaged {
			mirrors.damaged = damagedFiles(strings.Fields(files)...)
			w.at = timeOf(first).AddDate(0, 0, day)
			day++
			must(w.backups.Store(t.Context(), &skeinv1.StoreVolumeRequest{Source: testSource, Target: w.target, Id: formatID(w.at), KeepMs: 1}))
		}
		for _, id := range w.good(t, w.target) {
			kept = append(kept, int(timeOf(id).Sub(timeOf(first))/(24*time.Hour)))
		}
		return kept
	}

	if got, want := backUp("", "", "f", "f", "f large", "large", "large", "large"), []int{1, 3, 5, 6, 7}; !slices.Equal(got, want) {
		t.Errorf("while the files are damaged: kept %v, want %v", got, want)
	}
	if got, want := backUp("", "", ""), []int{8, 9, 10}; !slices.Equal(got, want) {
		t.Errorf("afterwards: kept %v, want %v", got, want)
	}
}
