package failover

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/volume/replica/forecast"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A subject is a workload, an operator's object or a Pod without either.
type subject struct{ state.Key }

func (p *predictor) subjectOf(pod *cache.Pod) subject {
	if key, ok := p.Owners.WorkloadOf(pod); ok {
		return subject{key}
	}
	if row, ok := p.Store.Get(pod.Key); ok && pod.Operated {
		if meta, err := object.Meta(row); err == nil {
			if owner := metav1.GetControllerOfNoCopy(meta); owner != nil {
				return subject{state.Key{Kind: owner.Kind, Namespace: pod.Key.Namespace, Name: owner.Name}}
			}
		}
	}
	return subject{pod.Key}
}

func (s subject) ref() *skeinv1.ObjectRef {
	return &skeinv1.ObjectRef{Kind: strings.ToLower(s.Kind), Namespace: s.Namespace, Name: s.Name}
}

func (s subject) command(verb string) string {
	return "skein " + verb + " " + strings.ToLower(s.Kind) + "/" + s.Name + " -n " + s.Namespace
}

// byWorkload groups the casualties by workload. Both levels are sorted by name.
func (l *loss) byWorkload() (out [][]*casualty) {
	groups := map[state.Key][]*casualty{}
	for _, key := range slices.SortedFunc(maps.Keys(l.casualties), state.Key.Compare) {
		c := l.casualties[key]
		groups[c.subject.Key] = append(groups[c.subject.Key], c)
	}
	for _, key := range slices.SortedFunc(maps.Keys(groups), state.Key.Compare) {
		out = append(out, groups[key])
	}
	return out
}

// describeWorkloads describes the workloads that lose a Pod, worst first.
func (l *loss) describeWorkloads() (out []*skeinv1.WorkloadFailover) {
	for _, pods := range l.byWorkload() {
		out = append(out, l.describeWorkload(pods))
	}
	slices.SortStableFunc(out, func(a, b *skeinv1.WorkloadFailover) int { return cmp.Compare(severity(b), severity(a)) })
	return out
}

func severity(w *skeinv1.WorkloadFailover) int {
	switch {
	case w.GetProblem():
		return 3
	case w.GetOutcome() != Continues:
		return 2
	case hasOutcome(w, Waits) || hasOutcome(w, Ends):
		return 1
	}
	return 0
}

func hasOutcome(w *skeinv1.WorkloadFailover, outcome string) bool {
	return slices.ContainsFunc(w.GetPods(), func(p *skeinv1.PodFailover) bool { return p.GetOutcome() == outcome })
}

func (l *loss) describeWorkload(all []*casualty) *skeinv1.WorkloadFailover {
	first := all[0]
	before := cmp.Or(l.workloads[first.subject], &census{}) // an operator's Pod may have been deleted since
	w := &skeinv1.WorkloadFailover{Object: first.subject.ref(), Serving: int32(before.ready)}
	for _, c := range all {
		if c.served {
			w.Serving--
		}
		w.Pods = append(w.Pods, c.result)
		w.Fix = cmp.Or(w.GetFix(), c.result.GetFix())
	}
	w.Summary = summarizePods(w.GetPods())
	switch {
	case w.GetServing() == 1:
		w.Outcome = Continues
		w.Summary = "1 other Pod keeps running; " + w.GetSummary()
	case w.GetServing() > 1:
		w.Outcome = Continues
		w.Summary = fmt.Sprintf("%d other Pods keep running; %s", w.GetServing(), w.GetSummary())
	case hasOutcome(w, Moves):
		w.Outcome = Interrupted
		w.Fix = cmp.Or(w.GetFix(), l.avoidInterruption(first, before.pods))
	default:
		w.Outcome = Down
		w.Problem = !hasOutcome(w, Stays)
	}
	return w
}

// summarizePods describes the outcomes of Pods, with one clause for those that are alike.
func summarizePods(pods []*skeinv1.PodFailover) string {
	type kind struct {
		outcome, reason string
		delay           int64
		preempted       bool
	}
	var order []kind
	alike := map[kind][]*skeinv1.PodFailover{}
	for _, p := range pods {
		k := kind{p.GetOutcome(), p.GetReason(), p.GetDelaySeconds(), p.GetPreemptedBy() != ""}
		alike[k] = append(alike[k], p)
		if len(alike[k]) == 1 {
			order = append(order, k)
		}
	}
	clauses := make([]string, len(order))
	for i, k := range order {
		clauses[i] = describeAlike(alike[k])
	}
	return strings.Join(clauses, "; ")
}

func describeAlike(pods []*skeinv1.PodFailover) string {
	p := pods[0]
	text := controller.PodsText(len(pods))
	is := " is"
	verb := p.GetOutcome()
	if len(pods) > 1 {
		is = " are"
		verb = strings.TrimSuffix(verb, "s")
	}
	if p.GetPreemptedBy() != "" {
		text += is + " preempted by " + p.GetPreemptedBy() + " and"
	}
	text += " " + verb
	switch p.GetOutcome() {
	case Stays:
		return text + " with the node"
	case Waits, Ends:
		return text + ": " + p.GetReason()
	}
	text += " to " + destinations(pods)
	if delay := p.GetDelaySeconds(); delay > 0 {
		text += " after " + duration.HumanDuration(time.Duration(delay)*time.Second)
	}
	return text
}

func destinations(pods []*skeinv1.PodFailover) string {
	const maxNamed = 3
	var nodes []string
	for _, p := range pods {
		nodes = append(nodes, p.GetTo())
	}
	slices.Sort(nodes)
	nodes = slices.Compact(nodes)
	switch {
	case len(nodes) > maxNamed:
		return fmt.Sprint(len(nodes), " nodes")
	case len(pods) == 1:
		return strings.Join(append(nodes, pods[0].GetAlternatives()...), " or ")
	}
	return strings.Join(nodes, " and ")
}

func volumeCommand(verb string, claim state.Key) string {
	return "skein volume " + verb + " " + claim.Name + " -n " + claim.Namespace
}

func explainClaim(claim state.Key) string {
	return "skein explain pvc/" + claim.Name + " -n " + claim.Namespace
}

// whyWaits explains why the Pods of a volume that does not fail over automatically wait.
func whyWaits(f forecast.Fate) (cause, reason, fix string) {
	switch {
	case f.Mirrored && (f.Copy == "" || !f.CopyAt.IsZero()):
		return "mirror", "claim " + f.Claim.Name + " has no mirror that is in sync", explainClaim(f.Claim)
	case f.CopyProblem != "":
		return "volume", "claim " + f.Claim.Name + " cannot fail over: " + f.CopyProblem, explainClaim(f.Claim)
	case f.Copy == "":
		return "volume", "claim " + f.Claim.Name + " has no copy on another node", volumeCommand("mirror", f.Claim)
	case f.Problem != "":
		return "volume", "claim " + f.Claim.Name + " cannot fail over: " + f.Problem, explainClaim(f.Claim)
	case f.Mirrored:
		return "volume", "claim " + f.Claim.Name + " is used together with a claim that is not mirrored", explainClaim(f.Claim)
	}
	return "volume", "claim " + f.Claim.Name + ` is not mirrored, so it needs "` + volumeCommand("failover", f.Claim) + `"`, volumeCommand("mirror", f.Claim)
}

// describeVolumes describes the data on the node, worst first.
func (l *loss) describeVolumes() (out []*skeinv1.VolumeFailover) {
	for _, f := range l.fates {
		out = append(out, l.describeVolume(f))
	}
	for _, v := range l.Cache.Volumes {
		if v.Manual && v.Node == l.node && l.Cache.Claims[v.Claim] != nil {
			out = append(out, &skeinv1.VolumeFailover{
				Claim: subject{v.Claim}.ref(), Loss: LossAll, Problem: true,
				Summary: "all data is at risk: skein neither replicates nor backs up persistentvolume " + v.Name,
			})
		}
	}
	order := []string{LossAll, LossSinceBackup, LossSinceReplica, LossNone}
	slices.SortFunc(out, func(a, b *skeinv1.VolumeFailover) int {
		return cmp.Or(cmp.Compare(slices.Index(order, a.GetLoss()), slices.Index(order, b.GetLoss())),
			cmp.Compare(a.GetClaim().GetNamespace(), b.GetClaim().GetNamespace()), cmp.Compare(a.GetClaim().GetName(), b.GetClaim().GetName()))
	})
	return out
}

func (l *loss) describeVolume(f forecast.Fate) *skeinv1.VolumeFailover {
	v := &skeinv1.VolumeFailover{Claim: subject{f.Claim}.ref(), Automatic: f.Automatic, To: f.Copy}
	since := func(at time.Time) string {
		age := max(l.Now().Sub(at), time.Second)
		v.AgeSeconds = int64(age.Seconds())
		return "writes of the last " + duration.HumanDuration(age) + " are at risk: "
	}
	v.Fix = "skein annotate pvc/" + f.Claim.Name + " -n " + f.Claim.Namespace + " --overwrite " + storage.AnnotationCopies + "=1"
	if f.Mirrored || f.Replicas > 0 {
		v.Fix = explainClaim(f.Claim)
	}
	switch {
	case f.Copy != "" && f.CopyAt.IsZero():
		v.Loss = LossNone
		v.Fix = ""
		v.Summary = "no data is at risk: the mirror on " + f.Copy + " is in sync"
	case f.Copy != "" && f.Mirrored:
		v.Loss = LossSinceReplica
		v.Problem = true
		v.Summary = since(f.CopyAt) + "the mirror on " + f.Copy + " is out of sync"
	case f.Copy != "":
		v.Loss = LossSinceReplica
		v.Fix = volumeCommand("mirror", f.Claim)
		v.Summary = since(f.CopyAt) + "that is the age of the replica on " + f.Copy
	case f.Unused:
		v.Loss = LossNone
		v.Fix = ""
		v.Summary = "no data is at risk: it has not been used yet"
	case !f.BackupAt.IsZero():
		v.Loss = LossSinceBackup
		v.Problem = true
		v.Summary = since(f.BackupAt) + "it has a backup, but " + cmp.Or(f.CopyProblem, "no copy on another node")
	case f.CopyProblem != "":
		v.Loss = LossAll
		v.Problem = true
		v.Summary = "all data is at risk: it has no backup, and " + f.CopyProblem
	default:
		v.Loss = LossAll
		v.Problem = true
		v.Summary = "all data is at risk: it has no copy on another node and no backup"
	}
	return v
}
