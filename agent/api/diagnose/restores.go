package diagnose

import (
	"fmt"
	"strings"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/consensus/state"
)

// restoreProblems reports a workload that an unfinished restore has stopped. For the claims that it holds in a
// namespace, it reports one problem, with the first of them.
func restoreProblems(k *object.Kind, obj object.Object, list func(kind string) []*state.Row) []Problem {
	id := obj.GetAnnotations()[backup.AnnotationRestoring]
	replicas := backup.StoppedReplicas(obj, k.Scale)
	if id == "" && replicas == 0 {
		return nil
	}

	const repeat = `if "skein backup restore --replace" was interrupted, run it again`
	flag := backend.ExplicitNamespaceFlag(obj.GetNamespace())
	text := fmt.Sprintf("%s %s/%s is ", k.Singular, obj.GetNamespace(), obj.GetName())
	switch {
	case replicas > 0: // the Pods cannot start while their claims are held, so the command must not wait
		text += fmt.Sprintf(`scaled to zero until a restore has finished; %s, or abandon it with "skein scale %s/%s --replicas %d%s --no-wait"`,
			repeat, k.Singular, obj.GetName(), replicas, flag)
	case k.Name == object.KindPersistentVolumeClaim:
		others, isFirst := heldWith(obj, list(k.Name))
		if !isFirst {
			return nil
		}

		text += fmt.Sprintf("being restored from backup %.40s", id)
		pods := "its Pods"
		if len(others) > 0 {
			text += ", with " + strings.Join(others, ", ")
			pods = "their Pods"
		}
		names := strings.Join(append([]string{obj.GetName()}, others...), " ")
		text += fmt.Sprintf(`, and %s cannot start; %s, or abandon it with "skein annotate pvc %s %s-%s"`, pods, repeat, names, backup.AnnotationRestoring, flag)
	default:
		return nil
	}
	text += ", which does not bring back any data that the restore has already replaced"
	return []Problem{objectProblem(object.KeyOf(obj), "restore", text)}
}

// heldWith returns the other claims in the namespace of a held claim that the same restore holds. isFirst is
// false if one of them precedes it by name.
func heldWith(claim object.Object, claims []*state.Row) (others []string, isFirst bool) {
	id := claim.GetAnnotations()[backup.AnnotationRestoring]
	for _, row := range claims {
		if row.Key.Namespace != claim.GetNamespace() || row.Key.Name == claim.GetName() {
			continue
		}
		other, err := object.SharedAny(row)
		if err != nil || other.GetAnnotations()[backup.AnnotationRestoring] != id {
			continue // summarize reports an error
		}

		if row.Key.Name < claim.GetName() {
			return nil, false
		}
		others = append(others, row.Key.Name)
	}
	return others, true
}
