package object

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

func TestFormatOfBackupSchedules(t *testing.T) {
	t.Parallel()
	for schedule, want := range map[string]uint32{
		"0 3 * * 0": storage.FormatVolumeCopies,
		"0 3 * * 7": backup.FormatExtendedSyntax,
	} {
		meta := metav1.ObjectMeta{Name: "data", Annotations: map[string]string{backup.AnnotationSchedule: schedule}}
		for _, obj := range []Object{&corev1.PersistentVolumeClaim{ObjectMeta: meta}, &corev1.Namespace{ObjectMeta: meta}} {
			if got, _, err := Format(obj); got != want || err != nil {
				t.Errorf("%T with schedule %q: format %d, %v; want %d", obj, schedule, got, err, want)
			}
		}
	}
}
