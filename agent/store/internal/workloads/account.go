package workloads

import (
	"bytes"
	"encoding/json"
	"slices"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/rbac"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// ApplyAccount completes a new Pod from its ServiceAccount. A Pod without imagePullSecrets gets
// those of the account. For a Pod without automountServiceAccountToken, ApplyAccount decides whether
// it gets a token. Both are final: later changes never alter a running Pod. workload is the object
// that the Pod is created for.
func ApplyAccount(st *state.Store, z *authz.Authorizer, pod *corev1.Pod, workload metav1.Object) {
	applyAccount(st, z, pod, workload, nil)
}

// applyAccount is like ApplyAccount, but also considers the manifests that are applied with the Pod.
func applyAccount(st *state.Store, z *authz.Authorizer, pod *corev1.Pod, workload metav1.Object, set []manifest.Manifest) {
	key := state.Key{Kind: object.KindServiceAccount, Namespace: pod.Namespace, Name: core.AccountOf(&pod.Spec)}
	awaitMissingAccount(st, key, pod, workload)
	account := findAccount(st, key, set)
	if len(pod.Spec.ImagePullSecrets) == 0 {
		pod.Spec.ImagePullSecrets = slices.Clone(account.ImagePullSecrets)
	}
	if pod.Spec.AutomountServiceAccountToken != nil {
		return
	}
	var mount bool
	if account.AutomountServiceAccountToken != nil {
		mount = *account.AutomountServiceAccountToken
	} else {
		mount = requestsToken(st, workload) || z.HasBinding(key.Namespace, key.Name) ||
			slices.ContainsFunc(set, func(m manifest.Manifest) bool { return bindsAccount(m.Object, key) })
	}
	if mount {
		podspec.SetTokenMounted(pod)
	}
}

// findAccount returns a ServiceAccount, or an empty one if it does not exist.
func findAccount(st *state.Store, key state.Key, set []manifest.Manifest) *corev1.ServiceAccount {
	for i := range set {
		if account, ok := set[i].Object.(*corev1.ServiceAccount); ok && set[i].Key() == key {
			return account
		}
	}
	if row, ok := st.Get(key); ok {
		if account, err := object.Decode[corev1.ServiceAccount](row); err == nil {
			return account
		}
	}
	return new(corev1.ServiceAccount)
}

// requestsToken reports whether a workload or its controller, such as a CronJob, has the
// annotation that asks for tokens.
func requestsToken(st *state.Store, workload metav1.Object) bool {
	if workload.GetAnnotations()[core.AnnotationAPIToken] == core.APITokenMount {
		return true
	}
	owner := metav1.GetControllerOfNoCopy(workload)
	if owner == nil {
		return false
	}
	row, ok := st.Get(state.Key{Kind: owner.Kind, Namespace: workload.GetNamespace(), Name: owner.Name})
	if !ok || row.UID != string(owner.UID) || !bytes.Contains(row.Body, []byte(core.AnnotationAPIToken)) {
		return false
	}
	var meta metav1.PartialObjectMetadata
	return json.Unmarshal(row.Body, &meta) == nil && meta.Annotations[core.AnnotationAPIToken] == core.APITokenMount
}

// bindsAccount reports whether obj is a binding that names a ServiceAccount.
func bindsAccount(obj object.Object, account state.Key) bool {
	var subjects []rbacv1.Subject
	switch b := obj.(type) {
	case *rbacv1.RoleBinding:
		subjects = rbac.SubjectsOf(b)
	case *rbacv1.ClusterRoleBinding:
		subjects = b.Subjects
	}
	return slices.ContainsFunc(subjects, func(s rbacv1.Subject) bool {
		return s.Kind == rbacv1.ServiceAccountKind && s.Namespace == account.Namespace && s.Name == account.Name
	})
}

// ApplyPodAccount is the step that calls ApplyAccount for Pods that users create.
func (ru *Rules) ApplyPodAccount(w *request.Write) error {
	pod, ok := w.Next.(*corev1.Pod)
	if ok && w.Before == nil {
		applyAccount(ru.Rows(), ru.Authorizer, pod, pod, w.Set.Given)
	}
	return nil
}

// awaitMissingAccount makes a new Pod wait for its ServiceAccount if the account is missing and the
// workload requests tokens, as those created through the Kubernetes API do.
func awaitMissingAccount(st *state.Store, account state.Key, pod *corev1.Pod, workload metav1.Object) {
	if _, exists := st.Get(account); !exists && account.Name != core.DefaultAccount && pod.Spec.NodeName == "" && requestsToken(st, workload) {
		core.AwaitAccount(pod)
	}
}

// EndAccountWait completes a Pod from the ServiceAccount that it waited for. See [ApplyAccount].
func EndAccountWait(st *state.Store, pod *corev1.Pod) {
	core.EndAccountWait(pod)
	account := findAccount(st, state.Key{Kind: object.KindServiceAccount, Namespace: pod.Namespace, Name: core.AccountOf(&pod.Spec)}, nil)
	if len(pod.Spec.ImagePullSecrets) == 0 {
		pod.Spec.ImagePullSecrets = slices.Clone(account.ImagePullSecrets)
	}
	if mount := account.AutomountServiceAccountToken; mount != nil && !*mount {
		delete(pod.Annotations, podspec.AnnotationTokenMounted)
	}
}
