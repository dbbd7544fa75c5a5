package usage

import "testing"

func TestRangesRefuse(t *testing.T) {
	var l Ranges
	l.Put("shop", "team", []Range{
		{Resource: RequestsMemory, Min: 64 << 20, Max: 2 << 30, Ratio: 4},
		{Resource: RequestsCPU, PerPod: true, Max: 2000},
	})
	const prefix = `limitrange "team" in namespace shop `
	memory := func(request, limit int64) []Container {
		return []Container{{"side", Amounts{RequestsMemory: 1 << 30, LimitsMemory: 1 << 30}}, {"web", Amounts{RequestsMemory: request << 20, LimitsMemory: limit << 20}}}
	}
	cpu := Amounts{RequestsCPU: 1000, LimitsCPU: 2000}
	for name, tt := range map[string]struct {
		pod  Pod
		want string
	}{
		"within":     {Pod{Amounts: cpu, Containers: memory(512, 2048)}, ""},
		"too little": {Pod{Amounts: cpu, Containers: memory(32, 64)}, prefix + "requires a container to request at least 64Mi of memory, but container web has 32Mi"},
		"nothing": {Pod{Amounts: cpu, Containers: memory(0, 0)}, prefix + "requires a container to request at least 64Mi of memory, but container web sets none: add " +
			"resources.requests.memory"},
		"too high a limit": {Pod{Amounts: cpu, Containers: memory(1024, 3072)}, prefix + "allows a container at most 2Gi of memory, but container web specifies 3Gi"},
		"too much":         {Pod{Amounts: cpu, Containers: memory(3072, 3072)}, prefix + "allows a container at most 2Gi of memory, but container web specifies 3Gi"},
		"no limit":         {Pod{Amounts: cpu, Containers: memory(1024, 0)}, prefix + "allows a container at most 2Gi of memory, but container web sets none: add resources.limits.memory"},
		"ratio too high": {Pod{Amounts: cpu, Containers: memory(256, 2048)}, prefix + "allows a container a memory limit of at most 4 times its request, but container web has a " +
			"limit of 2Gi and a request of 256Mi"},
		"Pod total too high": {Pod{Amounts: Amounts{RequestsCPU: 1000, LimitsCPU: 2500}, Containers: memory(1024, 1024)}, prefix + "allows a Pod at most 2 of cpu, but its containers specify 2500m"},
	} {
		t.Run(name, func(t *testing.T) {
			if got := l.Refuse("shop", &tt.pod); got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
			if got := l.Refuse("other", &tt.pod); got != "" {
				t.Errorf("refused without a LimitRange: %q", got)
			}
		})
	}

	l.Remove("shop", "team")
	if !l.Empty() || l.Refuse("shop", &Pod{Containers: memory(0, 0)}) != "" {
		t.Error("a removed LimitRange still rejects Pods")
	}
}
