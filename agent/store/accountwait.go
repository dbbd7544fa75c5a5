package store

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
)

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
