package workloads

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/store/internal/request"
)

// WarnNotExclusive names the Pods that are older than their Namespace's exclusive annotation.
func (ru *Rules) WarnNotExclusive(set *request.Set, i int) ([]string, error) {
	const maxNamed = 10

	ns := set.Out.Objects[i]
	if !core.Exclusive(ns.GetAnnotations()) {
		return nil, nil
	}

	var names []string
	for _, row := range ru.Rows().List(object.KindPod, ns.GetName(), "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		if core.CanInheritExclusive(pod) && pod.DeletionTimestamp == nil {
			names = append(names, pod.Name)
		}
	}
	if len(names) == 0 {
		return nil, nil
	}

	list := strings.Join(names[:min(len(names), maxNamed)], ", ")
	if len(names) > maxNamed {
		list += fmt.Sprintf(" and %d more", len(names)-maxNamed)
	}
	return []string{fmt.Sprintf(`namespace/%[1]s: %[2]s applies only to new Pods, so these still wait for a lost node: %[3]s; `+
		`recreate them one at a time, starting with "skein delete pod/%[4]s -n %[1]s"`, ns.GetName(), core.AnnotationExclusive, list, names[0])}, nil
}
