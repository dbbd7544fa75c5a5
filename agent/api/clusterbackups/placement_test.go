package clusterbackups_test

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/scheduling"
)

func TestDefaultSizesYieldBeforeThePodsRules(t *testing.T) {
	source := startShop(t)
	source.MustApply(`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: wal, namespace: shop, annotations: {compose.skein.dev/default-size: 10Gi}},
		spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}}`)
	b := source.mustExport("shop")

	var sizes []int64
	target := start(t)
	target.Backend.Cfg.Simulate = func(groups [][]*corev1.Pod, volumes []scheduling.Claim) ([]scheduling.Choice, error) {
		if len(groups[0][0].Spec.Containers) > 0 { // the Pod is not relaxed to its node rules
			sizes = append(sizes, volumes[0].Size)
		}
		if volumes[0].Size > 5<<30 {
			return []scheduling.Choice{{Refused: &scheduling.Refusal{Reasons: []scheduling.Reason{{Filter: scheduling.Space}}}}}, nil
		}
		return simulate(groups, volumes)
	}
	target.mustRestore(b, &request{Phase: plan})

	if want := []int64{11 << 30, 1 << 30}; !slices.Equal(sizes, want) {
		t.Errorf("the placement tried the sizes %d, want %d", sizes, want)
	}
}
