package diagnose

import (
	"fmt"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage/backup"
)

// restoreProblems reports a claim or workload that an unfinished restore has stopped.
func restoreProblems(k *object.Kind, obj object.Object) []Problem {
	id := obj.GetAnnotations()[backup.AnnotationRestoring]
	replicas := backup.StoppedReplicas(obj, k.Scale)
	if id == "" && replicas == 0 {
		return nil
	}
	const repeat = `if "skein backup restore --replace" was interrupted, run it again`
	name := k.Singular + "/" + obj.GetName()
	flag := backend.ExplicitNamespaceFlag(obj.GetNamespace())
	text := fmt.Sprintf("%s %s/%s is ", k.Singular, obj.GetNamespace(), obj.GetName())
	switch {
	case replicas > 0: // the Pods cannot start while their claims are held, so the command must not wait
		text += fmt.Sprintf(`scaled to zero until a restore has finished; %s, or abandon it with "skein scale %s --replicas %d%s --no-wait"`, repeat, name, replicas, flag)
	case k.Name == object.KindPersistentVolumeClaim:
		text += fmt.Sprintf(`being restored from backup %.40s, and its Pods cannot start; %s, or abandon it with "skein annotate %s %s-%s"`, id, repeat, name, backup.AnnotationRestoring, flag)
	default:
		return nil
	}
	text += ", which does not bring back any data that the restore has already replaced"
	return []Problem{objectProblem(object.KeyOf(obj), "restore", text)}
}
