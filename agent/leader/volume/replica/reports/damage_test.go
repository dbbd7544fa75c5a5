package reports

import (
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/damage"
)

func TestDamageIsAnnouncedOnce(t *testing.T) {
	t.Parallel()
	now := time.Now()
	var none storage.CheckResults
	oldRepair := storage.CheckResults{RepairedBytes: 4096, LastRepair: now.Add(-time.Hour)}
	newRepair := storage.CheckResults{RepairedBytes: 8192, LastRepair: now}
	file := storage.CheckResults{DamagedBytes: 4096, Affected: damage.Report{Files: []damage.File{{Path: "payroll"}}}}
	unused := storage.CheckResults{DamagedBytes: 4096, Affected: damage.Report{Unused: true}}

	for name, tt := range map[string]struct {
		before, after storage.CheckResults
		want          string
	}{
		"first repair":              {none, newRepair, "BlocksRepaired"},
		"another repair":            {oldRepair, newRepair, "BlocksRepaired"},
		"same repair":               {newRepair, newRepair, ""},
		"repair in an earlier term": {none, oldRepair, ""},
		"damaged file":              {none, file, "DataDamaged"},
		"same file":                 {file, file, ""},
		"deleted file":              {file, unused, ""},
	} {
		var got string
		for _, e := range damageEvents("n1", tt.before, tt.after, now) {
			got += e.reason
			if strings.Contains(e.text, "payroll") {
				t.Errorf("%s: the Event names the file: %s", name, e.text)
			}
		}
		if got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
