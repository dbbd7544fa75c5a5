package backupschedule

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

func TestGapsOfHostPaths(t *testing.T) {
	by := func(project string) []clusterbackup.PathUse { return []clusterbackup.PathUse{{Namespace: project}} }
	saved := func(project string) clusterbackup.Part {
		return clusterbackup.Part{Kind: clusterbackup.HostPath, Path: &clusterbackup.SavedPath{Uses: by(project)}}
	}
	gaps := gapsOf(&clusterbackup.Contents{
		Parts:        []clusterbackup.Part{saved("films"), saved("shop"), saved("wiki")},
		MissingPaths: []clusterbackup.UnsavedPath{{Node: "n1", Path: "/mnt/uploads", Uses: by("shop"), Reason: "it has vanished"}},
		OmittedPaths: []clusterbackup.UnsavedPath{
			{Node: "n1", Path: "/srv/cache", Uses: by("wiki")}, {Node: "n1", Path: "/mnt/media", Uses: by("films"), Undecided: true},
		},
	}, nil, time.Now())

	if !gaps.Incomplete() || gaps.DescribeMissing() != "/mnt/uploads on n1" || gaps.Reason != "it has vanished" {
		t.Errorf("gaps = %+v, want the missing path and its reason", gaps)
	}
	if text := gaps.DescribeUndecided(); !strings.Contains(text, "/mnt/media on n1") || strings.Contains(text, "cache") {
		t.Errorf("DescribeUndecided() = %q, want only the large path", text)
	}
	if diff := cmp.Diff([]string{"wiki"}, gaps.Covered); diff != "" {
		t.Errorf("covered projects (-want +got):\n%s", diff)
	}
}

func TestLongPauseIsRememberedUntilTheNext(t *testing.T) {
	now := time.Date(2027, 1, 8, 3, 0, 0, 0, time.UTC)
	next := now.Add(24 * time.Hour)
	paused := &clusterbackup.Contents{Instants: []clusterbackup.Instant{{Namespace: "shop", Busy: true, Pause: 8 * time.Second, NextLongPause: next}}}
	idle := &clusterbackup.Contents{Instants: []clusterbackup.Instant{{Namespace: "shop"}}}

	gaps := gapsOf(paused, nil, now)
	gaps = gapsOf(idle, gaps.Busy, now.Add(time.Hour))
	if got, _ := gaps.NextLongPause(now); !got.Equal(next) || !strings.Contains(strings.Join(gaps.Notes(), "\n"), "paused for about 8s once a day") {
		t.Errorf("the next long pause is at %v, want %v; notes: %q", got, next, gaps.Notes())
	}

	gaps = gapsOf(idle, gaps.Busy, next)
	if len(gaps.Busy) > 0 {
		t.Errorf("a day later, the idle project is still busy: %+v", gaps.Busy)
	}
}
