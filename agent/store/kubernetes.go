package store

import (
	"fmt"
	"maps"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// markKubernetesDefaults annotates a workload that is created through the Kubernetes API, so that
// it behaves as its author expects. The annotations are not part of the template, so a user can
// change them.
func (*Store) markKubernetesDefaults(w *write) error {
	if !w.by.MountAPIToken || w.before != nil {
		return nil
	}
	annotations := map[string]string{core.AnnotationAPIToken: core.APITokenMount}
	if w.kind.Name == object.KindDeployment { // other workloads always read their configuration live
		annotations[object.AnnotationConfig] = object.ConfigLive
	}
	maps.Copy(annotations, w.next.GetAnnotations())
	w.next.SetAnnotations(annotations)
	return nil
}

// markRolloutSource records whether a workload's template was last written through the Kubernetes
// API; see [apps.FollowsKubernetes]. Other changes, such as scaling, leave the record as it is.
func (s *Store) markRolloutSource(w *write) error {
	if w.kind.Pods.RollOut != object.Yes {
		return nil
	}
	if w.old != nil && object.SameTemplate(w.old, w.next) {
		return nil
	}
	annotations := maps.Clone(w.next.GetAnnotations())
	delete(annotations, apps.AnnotationKubernetesRollout)
	if w.by.KubernetesRollouts {
		if annotations == nil {
			annotations = map[string]string{}
		}
		annotations[apps.AnnotationKubernetesRollout] = "true"
	}
	w.next.SetAnnotations(annotations)
	return nil
}

// reportMissingAccount warns about a new workload whose ServiceAccount does not exist, and returns
// the operation that records an Event about it. The usual cause is a Helm hook that runs before the
// chart's own objects exist.
func (s *Store) reportMissingAccount(out *Result) ([]*logv1.Op, error) {
	obj := out.Object
	template, hasTemplate := object.PodTemplateOf(obj)
	if !hasTemplate || out.Action != manifest.Created {
		return nil, nil
	}
	account := state.Key{Kind: object.KindServiceAccount, Namespace: obj.GetNamespace(), Name: core.AccountOf(template.Spec)}
	if _, exists := s.state().Get(account); exists || account.Name == core.DefaultAccount {
		return nil, nil
	}
	kind := object.KindOf(obj)
	now := metav1.NewTime(s.cfg.Now())
	text := core.MissingAccountText(account.Name) + "; Pods are not scheduled until it is created"
	out.Warnings = append(out.Warnings, kind.Singular+"/"+obj.GetName()+": "+text)
	uid := s.cfg.UID()
	op, err := object.Put(&corev1.Event{
		ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("%.200s.%s", obj.GetName(), uid), Namespace: obj.GetNamespace(), UID: types.UID(uid), CreationTimestamp: now},
		InvolvedObject: corev1.ObjectReference{
			Kind: kind.Name, APIVersion: kind.APIVersion, Namespace: obj.GetNamespace(), Name: obj.GetName(), UID: obj.GetUID(),
		},
		Type: corev1.EventTypeWarning, Reason: core.ReasonMissingAccount, Message: text, Count: 1,
		FirstTimestamp: now, LastTimestamp: now, Source: corev1.EventSource{Component: "leader"},
	}, 0)
	return []*logv1.Op{op}, err
}
