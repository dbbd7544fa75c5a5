package apps

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

func TestClaimTemplateRejectsInvalidSchedule(t *testing.T) {
	for schedule, bad := range map[string]bool{"0 3 * * *": false, "at three": true} {
		claim := corev1.PersistentVolumeClaim{}
		claim.Name = "data"
		claim.Annotations = map[string]string{backup.AnnotationSchedule: schedule}
		s := &appsv1.StatefulSet{}
		s.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{claim}
		var found []string
		p := &schema.Problems{}
		validateClaimTemplates(p, s)
		for _, problem := range p.List {
			if strings.Contains(problem.Path, backup.AnnotationSchedule) {
				found = append(found, problem.Path+": "+problem.Msg)
			}
		}
		if (len(found) > 0) != bad {
			t.Errorf("schedule %q: problems = %q, want invalid = %t", schedule, found, bad)
		}
	}
}
