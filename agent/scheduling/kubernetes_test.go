package scheduling

import (
	"math/rand/v2"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corehelpers "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"
)

// A pairGenerator generates valid inputs both in this package's types and in Kubernetes' types.
// It draws from few values, so that inputs often match.
type pairGenerator struct{ *rand.Rand }

func (g pairGenerator) pick(from ...string) string { return from[g.IntN(len(from))] }
func (g pairGenerator) key() string                { return g.pick("a", "b", "example.com/c") }
func (g pairGenerator) value() string              { return g.pick("", "x", "0", "2", "10") }
func (g pairGenerator) number() string             { return g.pick("0", "2", "10") }

func (g pairGenerator) labels(limit int) map[string]string {
	out := map[string]string{}
	for range g.IntN(limit + 1) {
		out[g.key()] = g.value()
	}
	return out
}

var nodeSelectorOperators = [...]corev1.NodeSelectorOperator{
	In: corev1.NodeSelectorOpIn, NotIn: corev1.NodeSelectorOpNotIn, Exists: corev1.NodeSelectorOpExists,
	Missing: corev1.NodeSelectorOpDoesNotExist, Greater: corev1.NodeSelectorOpGt, Less: corev1.NodeSelectorOpLt,
}

func (g pairGenerator) term() (ours Term, theirs corev1.NodeSelectorTerm) {
	requirement := func(m Match) corev1.NodeSelectorRequirement {
		return corev1.NodeSelectorRequirement{Key: m.Key, Operator: nodeSelectorOperators[m.Op], Values: m.Values}
	}
	for range g.IntN(3) {
		m := Match{Key: g.key(), Op: Op(g.IntN(len(nodeSelectorOperators)))}
		switch m.Op {
		case In, NotIn:
			m.Values = []string{g.value(), g.value()}
		case Greater, Less:
			m.Values = []string{g.number()}
		case Exists, Missing:
		}
		ours.Labels = append(ours.Labels, m)
		theirs.MatchExpressions = append(theirs.MatchExpressions, requirement(m))
	}
	if g.IntN(3) == 0 {
		m := Match{Key: "metadata.name", Op: []Op{In, NotIn}[g.IntN(2)], Values: []string{g.pick("n1", "n2")}}
		ours.Names = []Match{m}
		theirs.MatchFields = []corev1.NodeSelectorRequirement{requirement(m)}
	}
	return ours, theirs
}

func TestNodeAffinityMatchesKubernetes(t *testing.T) {
	t.Parallel()
	g := pairGenerator{rand.New(rand.NewPCG(1, 2))}
	outcomes := map[bool]int{}
	for range 5000 {
		node := &Node{Name: g.pick("n1", "n2"), Labels: g.labels(4)}
		kubeNode := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: node.Name, Labels: node.Labels}}
		var rules Rules
		var affinity corev1.NodeAffinity
		if terms := g.IntN(4); terms > 0 {
			required := &corev1.NodeSelector{}
			for range terms {
				ours, theirs := g.term()
				rules.Affinity = append(rules.Affinity, ours)
				required.NodeSelectorTerms = append(required.NodeSelectorTerms, theirs)
			}
			affinity.RequiredDuringSchedulingIgnoredDuringExecution = required
		}
		var preferred []corev1.PreferredSchedulingTerm
		var total int64
		for range g.IntN(3) {
			ours, theirs := g.term()
			weight := 1 + g.Int32N(100)
			rules.Preferred = append(rules.Preferred, PreferredTerm{Weight: weight, Term: ours})
			preferred = append(preferred, corev1.PreferredSchedulingTerm{Weight: weight, Preference: theirs})
			total += int64(weight)
		}
		shape := &Shape{Selector: g.labels(1), Rules: NewRules(rules)}

		want, err := nodeaffinity.NewRequiredNodeAffinity(shape.Selector, &corev1.Affinity{NodeAffinity: &affinity}).Match(kubeNode)
		if err != nil {
			t.Fatal(err)
		}
		outcomes[want]++
		if got := shape.matchesSelector(node) && shape.Rules.matchesAffinity(node); got != want {
			t.Fatalf("node %s %v, selector %v, terms %+v: match = %t, want %t", node.Name, node.Labels, shape.Selector, rules.Affinity, got, want)
		}
		scorer, err := nodeaffinity.NewPreferredSchedulingTerms(preferred)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := total-int64(shape.penalty(node)), scorer.Score(kubeNode); got != want {
			t.Fatalf("node %s %v, terms %+v: score = %d, want %d", node.Name, node.Labels, rules.Preferred, got, want)
		}
	}
	if outcomes[true] < 500 || outcomes[false] < 500 {
		t.Errorf("unbalanced inputs: outcomes = %v, want at least 500 of each", outcomes)
	}
}

// The test generates no numbers with leading zeros. This package compares such numbers for Gt and
// Lt, while Kubernetes treats the taint as not tolerated.
func TestTolerationsMatchKubernetes(t *testing.T) {
	t.Parallel()
	effects := [...]corev1.TaintEffect{
		NoSchedule: corev1.TaintEffectNoSchedule, PreferNoSchedule: corev1.TaintEffectPreferNoSchedule, NoExecute: corev1.TaintEffectNoExecute,
	}
	operators := map[Op]corev1.TolerationOperator{
		In: corev1.TolerationOpEqual, Exists: corev1.TolerationOpExists, Greater: corev1.TolerationOpGt, Less: corev1.TolerationOpLt,
	}
	hard := func(t *corev1.Taint) bool { return t.Effect != corev1.TaintEffectPreferNoSchedule }
	g := pairGenerator{rand.New(rand.NewPCG(1, 2))}
	outcomes := map[bool]int{}
	for range 5000 {
		var node Node
		var taints []corev1.Taint
		for range 1 + g.IntN(2) {
			taint := Taint{Key: g.key(), Value: g.value(), Effect: NoSchedule + Effect(g.IntN(3))}
			node.Taints = append(node.Taints, taint)
			taints = append(taints, corev1.Taint{Key: taint.Key, Value: taint.Value, Effect: effects[taint.Effect]})
		}
		var rules Rules
		var tolerations []corev1.Toleration
		for range g.IntN(6) {
			toleration := Toleration{Key: g.key(), Op: []Op{In, Exists, Greater, Less}[g.IntN(4)], Effect: Effect(g.IntN(len(effects)))}
			switch toleration.Op {
			case In:
				toleration.Value = g.value()
			case Exists:
				toleration.Key = g.pick(toleration.Key, "")
			default:
				toleration.Value = g.number()
			}
			rules.Tolerations = append(rules.Tolerations, toleration)
			tolerations = append(tolerations, corev1.Toleration{Key: toleration.Key, Operator: operators[toleration.Op], Value: toleration.Value, Effect: effects[toleration.Effect]})
		}
		shape := &Shape{Rules: NewRules(rules)}

		want, repelled := corehelpers.FindMatchingUntoleratedTaint(klog.Logger{}, taints, tolerations, hard, true)
		outcomes[repelled]++
		if got := shape.untoleratedTaint(&node); (got != nil) != repelled || repelled && got.String() != want.ToString() {
			t.Fatalf("taints %v, tolerations %+v: untolerated taint = %v, want %q", node.Taints, tolerations, got, want.ToString())
		}
		for i := range taints {
			want := corehelpers.TolerationsTolerateTaint(klog.Logger{}, tolerations, &taints[i], true)
			if got := shape.Rules.tolerates(&node.Taints[i]); got != want {
				t.Fatalf("taint %v, tolerations %+v: tolerated = %t, want %t", node.Taints[i], tolerations, got, want)
			}
		}
	}
	if outcomes[true] < 500 || outcomes[false] < 500 {
		t.Errorf("unbalanced inputs: outcomes = %v, want at least 500 of each", outcomes)
	}
}
