// Package workloads completes Pods and their templates, and warns about workloads that will not start or
// update as intended.
package workloads

import (
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Rules completes and checks workloads.
type Rules struct {
	Rows       func() *state.Store
	Now        func() time.Time
	UID        func() string
	Sealer     object.Sealer // nil if Secrets are unavailable
	Authorizer *authz.Authorizer
}

// MarkKubernetesDefaults annotates a workload that is created through the Kubernetes API, so that
// it behaves as its author expects. The annotations are not part of the template, so a user can
// change them.
func (ru *Rules) MarkKubernetesDefaults(w *request.Write) error {
	if !w.By.MountAPIToken || w.Before != nil {
		return nil
	}
	annotations := map[string]string{core.AnnotationAPIToken: core.APITokenMount}
	if w.Kind.Name == object.KindDeployment { // other workloads always read their configuration live
		annotations[object.AnnotationConfig] = object.ConfigLive
	}
	maps.Copy(annotations, w.Next.GetAnnotations())
	w.Next.SetAnnotations(annotations)
	return nil
}

// MarkRolloutSource records whether a workload's template was last written through the Kubernetes
// API; see [apps.FollowsKubernetes]. Other changes, such as scaling, leave the record as it is.
func (ru *Rules) MarkRolloutSource(w *request.Write) error {
	if w.Kind.Pods.RollOut != object.Yes {
		return nil
	}
	if w.Old != nil && object.SameTemplate(w.Old, w.Next) {
		return nil
	}
	annotations := maps.Clone(w.Next.GetAnnotations())
	delete(annotations, apps.AnnotationKubernetesRollout)
	if w.By.KubernetesRollouts {
		if annotations == nil {
			annotations = map[string]string{}
		}
		annotations[apps.AnnotationKubernetesRollout] = "true"
	}
	w.Next.SetAnnotations(annotations)
	return nil
}

// ReportMissingAccount warns about a new workload whose ServiceAccount does not exist, and returns
// the operation that records an Event about it. The usual cause is a Helm hook that runs before the
// chart's own objects exist.
func (ru *Rules) ReportMissingAccount(out *request.Result) ([]*logv1.Op, error) {
	obj := out.Object
	template, hasTemplate := object.PodTemplateOf(obj)
	if !hasTemplate || out.Action != manifest.Created {
		return nil, nil
	}
	account := state.Key{Kind: object.KindServiceAccount, Namespace: obj.GetNamespace(), Name: core.AccountOf(template.Spec)}
	if _, exists := ru.Rows().Get(account); exists || account.Name == core.DefaultAccount {
		return nil, nil
	}
	kind := object.KindOf(obj)
	now := metav1.NewTime(ru.Now())
	text := core.MissingAccountText(account.Name) + "; Pods are not scheduled until it is created"
	out.Warnings = append(out.Warnings, kind.Singular+"/"+obj.GetName()+": "+text)
	uid := ru.UID()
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

// DefaultLiveConfig makes a new Deployment read its configuration live if it has an owner or uses
// the API, because such programs write the Secrets that their own Pods mount. This only matters for
// skein's own API; see MarkKubernetesDefaults. Existing Deployments are left alone, because one
// that changes how it reads its configuration replaces its Pods.
func (ru *Rules) DefaultLiveConfig(w *request.Write) error {
	if w.Before != nil || w.Next.GetAnnotations()[object.AnnotationConfig] != "" {
		return nil
	}
	template, _ := object.PodTemplateOf(w.Next)
	account := state.Key{Kind: object.KindServiceAccount, Namespace: w.Next.GetNamespace(), Name: core.AccountOf(template.Spec)}
	if len(w.Next.GetOwnerReferences()) > 0 || ru.Authorizer.HasBinding(account.Namespace, account.Name) ||
		slices.ContainsFunc(w.Set.Given, func(m manifest.Manifest) bool { return bindsAccount(m.Object, account) }) {
		annotations := map[string]string{object.AnnotationConfig: object.ConfigLive}
		maps.Copy(annotations, w.Next.GetAnnotations())
		w.Next.SetAnnotations(annotations)
	}
	return nil
}
