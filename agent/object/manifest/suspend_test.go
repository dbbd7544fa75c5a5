package manifest

import (
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/skein-dev/skein/agent/object/objecttest"
)

func TestApplyKeepsSuspend(t *testing.T) {
	const job = `{apiVersion: batch/v1, kind: Job, metadata: {name: once}, spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}`
	with := func(value string) string {
		return strings.Replace(job, "spec: {template", "spec: {suspend: "+value+", template", 1)
	}
	suspendPatch := func(value string) string { return `{"spec":{"suspend":` + value + `}}` }
	for name, tt := range map[string]struct {
		first, patch, next string
		want               bool
	}{
		"suspended by patch":                      {job, suspendPatch("true"), job, true},
		"suspended by patch, resumed by manifest": {job, suspendPatch("true"), with("false"), false},
		"suspend removed from manifest":           {with("true"), "", job, false},
		"resumed by patch":                        {with("true"), suspendPatch("false"), job, false},
	} {
		t.Run(name, func(t *testing.T) {
			row := appliedRow(t, tt.first)
			if tt.patch != "" {
				row = patchedRow(t, row, "ben (skein patch)", tt.patch, time.Minute)
			}
			next, conflicts := reapply(t, row, tt.next)
			if got := *next.(*batchv1.Job).Spec.Suspend; got != tt.want {
				t.Errorf("suspended: %t, want %t", got, tt.want)
			}
			if kept := !strings.Contains(tt.next, "suspend"); kept && len(conflicts) > 0 {
				t.Errorf("got conflicts for a field that is kept: %v", conflicts)
			}
			again, _ := reapply(t, objecttest.Row(t, next, 9), tt.next)
			if got := *again.(*batchv1.Job).Spec.Suspend; got != tt.want {
				t.Errorf("suspended after reapply: %t, want %t", got, tt.want)
			}
		})
	}
}
