package failover

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/leader/volume/replica/forecast"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A SurvivalRequest selects the objects for CheckSurvival.
type SurvivalRequest struct {
	Objects  []state.Key // workloads, Pods and claims
	Impaired []string    // see Request
	// ReadsStatus is true if the caller may read the cluster's status, and so can follow advice
	// about nodes.
	ReadsStatus bool
}

// A riskKind groups the reasons why an object would not recover. Lower kinds are reported first.
type riskKind int

const (
	riskQuorum    riskKind = iota
	riskDirectory          // a claim is not mirrored
	riskPod                // the reason concerns only one workload
	riskVolume
	riskNeighbor // a mirrored volume is used with a directory, which is usually reported too
)

// A risk is one reason why an object would not recover from the loss of a node.
type risk struct {
	subject     subject
	kind        riskKind
	claim       state.Key // for riskDirectory
	optedOut    bool      // that claim requests a directory
	reason, fix string
}

// A survey collects the risks of the selected objects.
type survey struct {
	*predictor
	selected    map[state.Key]bool
	readsStatus bool
	risks       []risk
}

// CheckSurvival summarizes the problems that Predict would report for some objects, once the
// cluster has made the copies of volumes and images that it is making now. The response is empty if
// there are none.
func CheckSurvival(ctx context.Context, snapshot Snapshot, req SurvivalRequest) (*skeinv1.CheckSurvivalResponse, error) {
	s, err := newSurvey(ctx, snapshot, req)
	if err != nil {
		return nil, err
	}
	return s.summarize(), nil
}

// SurvivalByNamespace is like CheckSurvival for each namespace. It omits those without a problem.
func SurvivalByNamespace(ctx context.Context, snapshot Snapshot, req SurvivalRequest) (map[string]*skeinv1.CheckSurvivalResponse, error) {
	s, err := newSurvey(ctx, snapshot, req)
	if err != nil {
		return nil, err
	}

	risks := map[string][]risk{}
	for _, r := range s.risks {
		risks[r.subject.Namespace] = append(risks[r.subject.Namespace], r)
	}
	out := map[string]*skeinv1.CheckSurvivalResponse{}
	for namespace := range risks {
		s.risks = risks[namespace]
		out[namespace] = s.summarize()
	}
	return out, nil
}

func newSurvey(ctx context.Context, snapshot Snapshot, req SurvivalRequest) (*survey, error) {
	if err := snapshot.Volumes.SupposeCaughtUp(); err != nil {
		return nil, err
	}
	p, err := newPredictor(snapshot, req.Impaired)
	if err != nil {
		return nil, err
	}

	s := &survey{predictor: p, selected: map[state.Key]bool{}, readsStatus: req.ReadsStatus}
	for _, key := range req.Objects {
		s.selected[key] = true
	}
	for _, node := range s.nodes() {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		s.lose(node)
	}
	return s, nil
}

// nodes returns the nodes that have Pods or data of the selected objects, except lost ones.
func (s *survey) nodes() []string {
	used := map[string]bool{}
	for _, pod := range s.Cache.Pods {
		if pod.Active() && s.selected[s.subjectOf(pod).Key] {
			used[pod.Node] = true
		}
	}
	for _, v := range s.Cache.Volumes {
		if s.selected[v.Claim] {
			used[v.Node] = true
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(used)), func(name string) bool {
		return s.Cache.Nodes[name] == nil || s.Cache.Nodes[name].Lost()
	})
}

// lose adds the risks from the loss of one node.
func (s *survey) lose(node string) {
	quorum := s.quorum(node)
	l := newLoss(s.predictor, node)
	l.loneImages = nil // a pushed image is copied to other nodes
	l.simulate(quorum.GetKept())

	stuck := map[string]forecast.Fate{} // by NAMESPACE/NAME
	for _, f := range l.fates {
		if !f.Automatic {
			stuck[f.Claim.Namespace+"/"+f.Claim.Name] = f
		}
	}
	add := func(who subject, r risk) {
		if !quorum.GetKept() {
			r = s.quorumRisk(quorum)
		}
		r.subject = who
		s.risks = append(s.risks, r)
	}

	// The claims of a workload that is down are not listed beside it.
	covered := map[string]bool{}
	for _, pods := range l.byWorkload() {
		if !s.selected[pods[0].subject.Key] || !l.describeWorkload(pods).GetProblem() {
			continue
		}
		for _, c := range pods {
			if !c.served {
				continue // its volumes may not exist yet
			}
			for _, r := range s.podRisks(l, c, stuck) {
				add(c.subject, r)
			}
			for _, claim := range c.pod.Lasting() {
				covered[claim] = true
			}
		}
	}

	for name, f := range stuck {
		if s.selected[f.Claim] && !covered[name] && !f.Unused {
			add(subject{f.Claim}, s.volumeRisk(node, f))
		}
	}
}

func (s *survey) quorumRisk(q *skeinv1.QuorumFailover) risk {
	r := risk{kind: riskQuorum, reason: "the cluster would lose its quorum"}
	if s.readsStatus {
		r.fix = q.GetFix()
	}
	return r
}

// podRisks explains why a Pod is not replaced. stuck has the volumes that do not fail over.
func (s *survey) podRisks(l *loss, c *casualty, stuck map[string]forecast.Fate) (out []risk) {
	if command, _ := l.mirrorCommand(c); command != "" {
		return []risk{{kind: riskPod, reason: "its bind mounts are only on " + l.node, fix: `run "` + command + `"`}}
	}

	// The fixes are not commands, because the next apply would conflict with an edit.
	if !l.mayRunElsewhere(c) {
		return []risk{{
			kind: riskPod, reason: "it can run only on " + l.node,
			fix: "remove the node selector, placement constraint or host path that ties it to that node",
		}}
	}

	for _, claim := range c.pod.Lasting() {
		if f, ok := stuck[claim]; ok {
			out = append(out, s.volumeRisk(l.node, f))
		}
	}
	if len(out) > 0 {
		return out
	}

	r := risk{kind: riskPod, reason: c.result.GetReason(), fix: c.result.GetFix()}
	if r.fix == c.subject.command("edit") {
		r.fix = "change its placement rules or host ports, or add a node"
	}
	return []risk{r}
}

// mayRunElsewhere reports whether selectors, affinity and taints permit a Pod on another node.
func (l *loss) mayRunElsewhere(c *casualty) bool {
	shape := *l.request(c).Shape
	shape.Claims = nil
	for name := range l.Cache.Nodes {
		if name != l.node && l.Cache.View.Belongs(name, &shape) {
			return true
		}
	}
	return false
}

// volumeRisk explains why a volume on a node does not fail over.
func (s *survey) volumeRisk(node string, f forecast.Fate) risk {
	_, reason, fix := whyWaits(f)
	r := risk{kind: riskVolume, reason: reason, fix: fix}

	switch obstacle := s.Cache.MirrorObstacle(node); {
	case f.Replicas == 0:
		r.reason = "claim " + f.Claim.Name + " has no copy on another node"
		r.fix = `remove the claim's annotation ` + storage.AnnotationCopies + `, or "replicas: 0" in a Compose file`
	case f.Copy != "" && f.Problem != "":
		// A mirror would have the same problem.
	case f.Mirrored && f.Copy != "" && f.CopyAt.IsZero():
		r.kind = riskNeighbor
	case f.Mirrored:
	case obstacle != "":
		r.reason = "claim " + f.Claim.Name + " cannot be mirrored: " + obstacle
		r.fix = `fix that on the node, and run "` + volumeCommand("mirror", f.Claim) + `"`
		if f.OptedOut {
			r.fix += optOutAdvice([]string{f.Claim.Name})
		}
	default:
		r = risk{kind: riskDirectory, claim: f.Claim, optedOut: f.OptedOut}
	}
	return r
}

// summarize describes the first risk and those like it, and only names the subjects of the others.
func (s *survey) summarize() *skeinv1.CheckSurvivalResponse {
	if len(s.risks) == 0 {
		return &skeinv1.CheckSurvivalResponse{}
	}
	slices.SortFunc(s.risks, func(a, b risk) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), a.subject.Compare(b.subject.Key), a.claim.Compare(b.claim), cmp.Compare(a.reason, b.reason))
	})

	first := s.risks[0]
	var explained, others []subject
	var claims []state.Key
	var optedOut []string
	for _, r := range s.risks {
		if r.optedOut {
			optedOut = appendNew(optedOut, r.claim.Name)
		}

		alike := r.kind == first.kind && r.reason == first.reason && (r.kind != riskPod || r.subject == first.subject)
		if alike {
			explained = appendNew(explained, r.subject)
			claims = appendNew(claims, r.claim)
		} else {
			others = appendNew(others, r.subject)
		}
	}
	others = slices.DeleteFunc(others, func(who subject) bool { return slices.Contains(explained, who) })
	if first.kind == riskDirectory {
		first.reason, first.fix = describeDirectories(claims)
		first.fix += optOutAdvice(optedOut)
	}

	out := &skeinv1.CheckSurvivalResponse{
		Summary: listSubjects(explained) + " would not survive the loss of a node: " + first.reason,
		Fix:     first.fix,
	}
	if len(others) > 0 {
		out.Summary += "; nor would " + listSubjects(others)
	}
	if s.readsStatus && (len(others) > 0 || first.fix == "") {
		out.Fix = strings.TrimPrefix(out.GetFix()+`; for details, run "skein doctor failover"`, "; ")
	}
	return out
}

func appendNew[T comparable](list []T, item T) []T {
	if slices.Contains(list, item) {
		return list
	}
	return append(list, item)
}

func describeDirectories(claims []state.Key) (reason, fix string) {
	fix = `run "` + volumeCommand("mirror", claims[0]) + `"`
	if len(claims) == 1 {
		return "claim " + claims[0].Name + " is not mirrored", fix
	}

	var names []string
	for _, claim := range claims {
		names = append(names, claim.Name)
	}
	return "claims " + abbreviate(names) + " are not mirrored", fix + ", and the same for each other claim, or use --all"
}

// optOutAdvice continues the advice to convert claims, for those that request a directory. The next
// apply would otherwise advise converting them back.
func optOutAdvice(claims []string) string {
	if len(claims) == 0 {
		return ""
	}
	return `; also remove "mirrored: false" (the annotation ` + storage.AnnotationMirrored + ") from " + abbreviate(claims) + " in the file"
}

func listSubjects(subjects []subject) string {
	var names []string
	for _, who := range subjects {
		names = append(names, strings.ToLower(who.Kind)+"/"+who.Name)
	}
	return abbreviate(names)
}

// abbreviate joins the first few names, and counts the others.
func abbreviate(names []string) string {
	const limit = 3
	if more := len(names) - limit; more > 1 {
		names = append(names[:limit:limit], fmt.Sprint(more, " others"))
	}

	last := len(names) - 1
	if last == 0 {
		return names[0]
	}
	return strings.Join(names[:last], ", ") + " and " + names[last]
}
