package fold

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func isApp(name string) bool { return strings.HasPrefix(name, "app") }

// repeat returns a message for each of n projects.
func repeat(n int, format string) (texts []string) {
	for i := range n {
		texts = append(texts, fmt.Sprintf(format, i))
	}
	return texts
}

func TestSimilarMessages(t *testing.T) {
	for _, tt := range []struct {
		a, b    string
		similar bool
	}{
		{"persistentvolumeclaim app1/db has only one current copy", "persistentvolumeclaim app2/files has only one current copy", true},
		{"app1 has no backup (db) [note/backup -n app1]", "app2 has no backup (a, b, c and 2 more) [note/backup -n app2]", true},
		{"app1 writes to (/srv/a)", "app2 writes to (/mnt/b, /mnt/c)", true},
		{"project app1 does not check nginx:1.28", "project app2 does not check ghcr.io/a/b:latest", true},
		{"app1/a failed over at 2027-01-04 09:00:20 UTC within 7s", "app2/a, app2/b failed over at 2027-01-05 10:00:00 UTC within 1m2s", true},
		{"deployment app1/web: web-bjdklkgbmx-bd6b8: 0/3 nodes fit", "deployment app2/db: db-8jm4kzfzvx-h8p48: 0/3 nodes fit", true},
		{`in app1, claim db is not mirrored; run "skein volume mirror db"`, `in app2, claim files is not mirrored; run "skein volume mirror files"`, true},
		{"app1/web: container web has exited twice, most recently with code 1", "app2/web: container web has exited 14 times, most recently with code 1", true},

		{"app1/db: node n1 is down", "app2/db: node n2 is down", false},
		{"app1/web exited with code 1", "app2/web exited with code 137", false},
		{"app1/web exited (OOMKilled)", "app2/web exited (Error)", false},
		{"app1/web: 0 of 10 Pods ready", "app2/web: 0 of 20 Pods ready", false},
		{"the release of app1 failed (out of memory)", "the release of app2 failed (access denied)", false},
		{"app1/db failed over; no flushed write was lost", "app2/db failed over; the writes after 09:00:20 were lost", false},
	} {
		a := wording(tt.a, subjectOf(tt.a, isApp).namespace)
		b := wording(tt.b, subjectOf(tt.b, isApp).namespace)
		if (a == b) != tt.similar {
			t.Errorf("wordings %q and %q, want similar = %t", a, b, tt.similar)
		}
	}
}

func TestGroups(t *testing.T) {
	for name, tt := range map[string]struct{ texts, want []string }{
		"three projects": {
			texts: repeat(3, "app%d/db is full"),
			want:  repeat(3, "app%d/db is full"),
		},
		"four projects, and another message": {
			texts: append(repeat(4, "app%d/db is full"), "app2/web has crashed"),
			want:  []string{"app0/db is full", "3 more like this: app1/db, app2/db, app3/db", "app2/web has crashed"},
		},
		"a hundred projects": {
			texts: repeat(100, "app%02d/db is full"),
			want:  []string{"app00/db is full", "99 more like this, in app01, app02, app03, app04, app05, app06, app07, app08, app09, app10 and 89 others"},
		},
		"many objects of one project": {
			texts: repeat(20, "app/db-%d is full"),
			want:  []string{"app/db-0 is full", "19 more like this, in app"},
		},
		"no namespace": {
			texts: repeat(12, "the disk is 9%d%% full"),
			want:  repeat(12, "the disk is 9%d%% full"),
		},
	} {
		var got []string
		for _, g := range Groups(Messages(tt.texts), isApp) {
			got = append(got, tt.texts[g.First])
			if len(g.Others) > 0 {
				got = append(got, g.Summary)
			}
		}
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestClassesStayApart(t *testing.T) {
	messages := Messages(repeat(5, "app%d/web is down"))
	messages[2].Class = "another cause"

	want := []Group{{First: 0, Others: []int{1, 3, 4}, Summary: "3 more like this: app1/web, app3/web, app4/web"}, {First: 2}}
	if diff := cmp.Diff(want, Groups(messages, isApp)); diff != "" {
		t.Errorf("groups (-want +got):\n%s", diff)
	}
}
