package backup

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

func TestDescribeLastCopies(t *testing.T) {
	now := time.Now()
	listed := func(id string, r clusterbackup.Record) *clusterbackup.Listed {
		r.Time = now.Add(-5 * time.Hour)
		r.Claims = r.HashClaims(r.Claims)
		return &clusterbackup.Listed{ID: id, Record: &r}
	}
	newest := listed("newest", clusterbackup.Record{Cluster: "c2", RestoredFrom: []string{"c1"}, Claims: []string{}, MissingImages: 1})
	missing := []string{"blog/posts", "mail/spool", "shop/data", "shop/uploads", "shop/wal"}
	all := []*clusterbackup.Listed{
		{ID: "unfinished", Err: clusterbackup.ErrUnfinished},
		newest,
		listed("foreign", clusterbackup.Record{Cluster: "c3", Claims: []string{"mail/spool", "shop/data"}}),
		listed("shop", clusterbackup.Record{Cluster: "c2", Namespace: "shop", Claims: []string{"shop/data", "shop/wal"}}),
		listed("original", clusterbackup.Record{Cluster: "c1", Claims: []string{"shop/data", "shop/uploads"}}),
		listed("released", clusterbackup.Record{Cluster: "c1", Namespace: "blog"}),
	}

	want := []string{
		"the data of blog/posts may be in backup released (5h old), which does not list its claims",
		"no other backup in this destination has the data of mail/spool",
		"the last good copy of shop/data, shop/wal is in backup shop (5h old)",
		"the last good copy of shop/uploads is in backup original (5h old)",
		"the last backup that lacks no image is backup original (5h old)",
	}
	if diff := cmp.Diff(want, describeLastCopies(all, newest.Record, missing, now)); diff != "" {
		t.Errorf("notes (-want +got):\n%s", diff)
	}
}

func TestClaimsAreAbbreviatedOrCounted(t *testing.T) {
	missing := []string{"a/1", "a/2", "a/3", "a/4", "a/5"}
	r := &clusterbackup.Record{}
	r.Missing = r.HashClaims(missing)
	r.Unfrozen = r.HashClaims([]string{"b/1"})
	if got, want := describeMissing(r, missing), "a/1, a/2, a/3 and 2 more"; got != want {
		t.Errorf("describeMissing() = %q, want %q", got, want)
	}
	if got, want := notesCell(r), "incomplete: lacks 5 volumes; not frozen: 1 volume"; got != want {
		t.Errorf("notesCell() = %q, want %q", got, want)
	}
}
