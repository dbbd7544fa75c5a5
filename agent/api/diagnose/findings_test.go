package diagnose

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func isApp(name string) bool { return strings.HasPrefix(name, "app") }

func TestOneCauseForAllProjectsHidesNoOtherProblem(t *testing.T) {
	t.Parallel()
	o := &Overview{isNamespace: isApp}
	for i := range 100 {
		project := fmt.Sprintf("app%02d", i)
		claim := state.Key{Kind: "PersistentVolumeClaim", Namespace: project, Name: "db"}
		o.add(objectProblem(claim, "mirror", "persistentvolumeclaim "+project+"/db has only one current copy").causedBy(nodeDownID("n2")))
		o.Notes = append(o.Notes, project+" has data without a recent backup (db)")
	}
	o.add(nodeProblem("n2", "down", "node n2 is not ready"))
	o.add(objectProblem(state.Key{Kind: "Deployment", Namespace: "app77", Name: "web"}, "unavailable", "deployment app77/web: 0 of 1 Pods ready"))
	o.finish()

	const want = `
Problems:
  node n2 is not ready
  deployment app77/web: 0 of 1 Pods ready
  persistentvolumeclaim app00/db has only one current copy
    and 99 more like this, in app01, app02, app03, app04, app05, app06, app07, app08, app09, app10 and 89 others

Notes:
  app00 has data without a recent backup (db)
    and 99 more like this, in app01, app02, app03, app04, app05, app06, app07, app08, app09, app10 and 89 others

Similar lines are folded; "skein status -o json" lists them all.
`
	if diff := cmp.Diff(want, o.findings()); diff != "" {
		t.Errorf("findings (-want +got):\n%s", diff)
	}
	if len(o.Summaries) != 102 || len(o.Notes) != 100 {
		t.Errorf("the JSON has %d problems and %d notes, want 102 and 100", len(o.Summaries), len(o.Notes))
	}
}

func TestVerdictCountsUnknownVolumes(t *testing.T) {
	t.Parallel()
	for superseded, want := range map[bool]string{false: "\n1 volume is unknown to the cluster.\n", true: "\nNo problems found.\n"} {
		o := &Overview{isNamespace: isApp}
		o.addUnknownVolumes([]unknownVolume{{UnknownVolume: &skeinv1.UnknownVolume{Namespace: "app", Claim: "db"}, superseded: superseded}})

		if got := o.findings(); !strings.HasPrefix(got, want+"\nWarnings:") {
			t.Errorf("superseded = %t: got %q, want %q before the warnings", superseded, got, want)
		}
	}
}
