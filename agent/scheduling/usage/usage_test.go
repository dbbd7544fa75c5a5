package usage

import "testing"

func TestRefusalNamesTheQuotaAndTheAmount(t *testing.T) {
	var l Ledger
	l.Put("shop", Quota{Name: "team", Bounds: []Bound{{LimitsMemory, 4 << 30}, {RequestsCPU, 2000}}}, func(yield func(*Pod) bool) {
		yield(&Pod{Takes: Amounts{Pods: 1, LimitsMemory: 3584 << 20, RequestsCPU: 500}})
	})
	l.Put("shop", Quota{Name: "urgent", Bounds: []Bound{{Pods, 0}}, Covers: func(p *Pod) bool { return p.Class == "urgent" }}, func(func(*Pod) bool) {})
	for name, tt := range map[string]struct {
		pod  Pod
		want string
	}{
		"fits":       {Pod{Takes: Amounts{Pods: 1, LimitsMemory: 512 << 20}}, ""},
		"too much":   {Pod{Takes: Amounts{Pods: 1, LimitsMemory: 1 << 30}}, `its namespace shop has too little left of quota "team": 3584Mi of 4Gi limits.memory are taken, and it takes 1Gi`},
		"never fits": {Pod{Takes: Amounts{Pods: 1, RequestsCPU: 2500}}, `it takes more than its namespace shop may by quota "team": 2500m requests.cpu, of 2`},
		"not said": {
			Pod{Takes: Amounts{Pods: 1}, Unset: [resources]string{LimitsMemory: "web"}, Containers: []Container{{Name: "web"}}},
			`quota "team" of its namespace shop bounds limits.memory, and container web sets none: add resources.limits.memory`,
		},
		"several are not said": {
			Pod{Unset: [resources]string{LimitsMemory: "a", RequestsCPU: "a"}, Containers: []Container{{Name: "a"}, {Name: "b", Says: Amounts{RequestsCPU: 1}}}},
			`quota "team" of its namespace shop bounds limits.memory and requests.cpu, and container a sets none: ` +
				`add resources.limits.memory and resources.requests.cpu; container b sets not all: add resources.limits.memory`,
		},
		"of another scope": {Pod{Takes: Amounts{Pods: 1}, Class: "urgent"}, `its namespace shop has used up quota "urgent": 0 of 0 Pods`},
	} {
		t.Run(name, func(t *testing.T) {
			if got := l.Refuse("shop", &tt.pod); got != tt.want {
				t.Errorf("%q, want %q", got, tt.want)
			}
			if got := l.Refuse("other", &tt.pod); got != "" {
				t.Errorf("refused without a quota: %q", got)
			}
		})
	}
}
