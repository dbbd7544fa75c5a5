package diagnose_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object/cluster"
)

func TestBackupScheduleStatus(t *testing.T) {
	t.Parallel()
	type status = cluster.BackupScheduleStatus
	for name, tt := range map[string]struct {
		change        func(s *status, now time.Time)
		problem, note string
		released      bool
	}{
		"never verified": {
			change: func(*status, time.Time) {},
			note:   `no backup has been fully verified (run "skein backup verify" with the key); the packs have not been checked yet`,
		},
		"verified and checked": {
			change: func(s *status, now time.Time) {
				s.Verified = metav1.NewTime(now.Add(-30*24*time.Hour - time.Minute))
				s.Check.Finished = metav1.NewTime(now.Add(-10*time.Hour - time.Minute))
			},
			note: "a backup was last fully verified 30d ago; the packs were last checked 10h ago",
		},
		"schedule of release 0.4.0": {
			change: func(*status, time.Time) {},
			note:   "the packs are not checked (for a weekly check", released: true,
		},
		"host directory": {
			change: func(s *status, _ time.Time) { s.Gaps.HostPaths = []string{"/srv of deployment shop/web"} },
			note:   "leaves out directories on hosts: /srv of deployment shop/web",
		},
		"not frozen": {
			change: func(s *status, _ time.Time) { s.Gaps.Unfrozen = []string{"shop/data"} },
			note:   "read shop/data without a freeze",
		},
		"incomplete": {
			change: func(s *status, _ time.Time) {
				s.Gaps = cluster.BackupGaps{MissingClaims: []string{"shop/data", "shop/wal"}, MissingImages: []string{"db:1"}}
			},
			problem: "the last backup is incomplete; it lacks the data of shop/data, shop/wal and the image db:1",
		},
		"damaged": {
			change:  func(s *status, _ time.Time) { s.Damaged = 2 },
			problem: "2 stored backups are damaged",
		},
		"unreadable": {
			change:  func(s *status, _ time.Time) { s.Check.Error = "access denied" },
			problem: "the stored packs cannot be checked: access denied",
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := apitest.New(t)
			now := w.Backend.Cfg.Now()
			b := &cluster.BackupSchedule{
				ObjectMeta: metav1.ObjectMeta{Name: "nightly", UID: "s"},
				Spec:       cluster.BackupScheduleSpec{Schedule: "@daily", Incremental: true, CheckPacks: !tt.released},
				Status:     status{LastBackup: "b1", LastStart: metav1.NewTime(now), LastSuccess: metav1.NewTime(now)},
			}
			tt.change(&b.Status, now)
			w.Put(b)
			o := overviewOf(t, w)

			var problems []string
			for _, p := range o.Problems {
				// Notification targets receive only lasting root causes.
				if p.Object == "backupschedule/nightly" && p.Cause == "" && !p.Transient {
					problems = append(problems, p.Summary)
				}
			}
			var want []string
			if tt.problem != "" {
				want = []string{"backup schedule nightly: " + tt.problem + ` (see "skein backup schedules")`}
			}
			if !slices.Equal(problems, want) {
				t.Errorf("problems = %q, want %q", problems, want)
			}
			if notes := strings.Join(o.Notes, "\n"); !strings.Contains(notes, tt.note) {
				t.Errorf("notes = %q, want %q", notes, tt.note)
			}
		})
	}
}
