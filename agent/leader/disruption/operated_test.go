package disruption_test

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

// putDatabase creates a custom object with three instances, and their Pods on n2.
func putDatabase(w *leadertest.World, subresources *apiextensionsv1.CustomResourceSubresources) {
	const definition, apiVersion = "databases.example.test", "example.test/v1"
	names := apiextensionsv1.CustomResourceDefinitionNames{Plural: "databases", Singular: "database", Kind: "Database", ListKind: "DatabaseList"}
	w.Put(&apiextensionsv1.CustomResourceDefinition{
		ObjectMeta: metav1.ObjectMeta{Name: definition, UID: "definition"},
		Spec: apiextensionsv1.CustomResourceDefinitionSpec{
			Group: "example.test", Names: names, Scope: apiextensionsv1.NamespaceScoped,
			Versions: []apiextensionsv1.CustomResourceDefinitionVersion{{Name: "v1", Served: true, Storage: true, Subresources: subresources}},
		},
		Status: apiextensionsv1.CustomResourceDefinitionStatus{
			AcceptedNames: names,
			Conditions:    []apiextensionsv1.CustomResourceDefinitionCondition{{Type: apiextensionsv1.Established, Status: apiextensionsv1.ConditionTrue}},
		},
	})
	w.Put(&object.Custom{
		TypeMeta: metav1.TypeMeta{APIVersion: apiVersion, Kind: "Database"}, Definition: definition,
		ObjectMeta: metav1.ObjectMeta{Name: "db", Namespace: "default", UID: "db"},
		Content:    map[string]any{"spec": map[string]any{"instances": int64(3)}},
	})
	for i := range 3 {
		name := fmt.Sprint("db-", i)
		w.Put(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{
				Name: name, Namespace: "default", UID: types.UID(name), Labels: map[string]string{"app": "db"},
				OwnerReferences: []metav1.OwnerReference{{APIVersion: apiVersion, Kind: "Database", Name: "db", UID: "db", Controller: new(true)}},
			},
			Spec:   corev1.PodSpec{NodeName: "n2", Containers: []corev1.Container{{Name: "main", Image: "db:v1"}}},
			Status: corev1.PodStatus{Phase: corev1.PodPending},
		})
	}
}

func TestDrainEvictsOperatorsPodsWithinBudgets(t *testing.T) {
	t.Parallel()
	scalable := &apiextensionsv1.CustomResourceSubresources{Scale: &apiextensionsv1.CustomResourceSubresourceScale{
		SpecReplicasPath: ".spec.instances", StatusReplicasPath: ".status.instances",
	}}
	one := new(intstr.FromInt32(1))
	half := new(intstr.FromString("50%"))
	for name, c := range map[string]struct {
		subresources *apiextensionsv1.CustomResourceSubresources
		budget       policyv1.PodDisruptionBudgetSpec
		remaining    int
	}{
		"budget that allows all":       {nil, policyv1.PodDisruptionBudgetSpec{MinAvailable: new(intstr.FromInt32(0))}, 0},
		"minAvailable without scale":   {nil, policyv1.PodDisruptionBudgetSpec{MinAvailable: one}, 1},
		"maxUnavailable without scale": {nil, policyv1.PodDisruptionBudgetSpec{MaxUnavailable: one}, 3},
		"maxUnavailable":               {scalable, policyv1.PodDisruptionBudgetSpec{MaxUnavailable: one}, 2},
		"percentage":                   {scalable, policyv1.PodDisruptionBudgetSpec{MinAvailable: half}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				putDatabase(w, c.subresources)
				c.budget.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"app": "db"}}
				w.Put(&policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Name: "db", Namespace: "default", UID: "budget"}, Spec: c.budget})
				w.Settle()
				if got := budgetStatus(w, "db").DisruptionsAllowed; int(got) != 3-c.remaining {
					t.Errorf("the budget allows %d disruptions, want %d", got, 3-c.remaining)
				}
				w.Drain("n2", 5*time.Minute, false)
				w.Advance(2 * time.Minute)
				if got := len(w.Pods()); got != c.remaining {
					t.Errorf("%d Pods remain, want %d", got, c.remaining)
				}
			})
		})
	}
}
