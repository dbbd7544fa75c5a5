package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/crd/health"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	maxCustomProblems = 20 // listed by "skein status"; the rest are counted
	maxCustomFindings = 5  // Pods, and Events, in one explanation
)

// customHealth caches the problems of custom objects and their definitions, so that a row is decoded
// once for each of its versions.
type customHealth struct {
	mu   sync.Mutex
	rows map[state.Key]checkedRow
}

type checkedRow struct {
	version uint64
	problem *Problem // nil if the object is healthy
}

// problems returns the problems of rows. It then drops the entries of the rows that no longer exist.
func (h *customHealth) problems(store *state.Store, rows []*state.Row) (out []Problem) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, row := range rows {
		checked, ok := h.rows[row.Key]
		if !ok || checked.version != row.Version {
			if h.rows == nil {
				h.rows = map[state.Key]checkedRow{}
			}
			checked = checkedRow{row.Version, customProblem(row)}
			h.rows[row.Key] = checked
		}
		if checked.problem != nil {
			out = append(out, *checked.problem)
		}
	}
	if len(h.rows) > len(rows) {
		for key := range h.rows {
			if _, exists := store.Get(key); !exists {
				delete(h.rows, key)
			}
		}
	}
	return out
}

// customProblem returns the problem that the conditions of an object indicate, or nil. An object
// that another custom object controls is often the record of an earlier attempt, such as a failed
// certificate request, so only its controller is reported.
func customProblem(row *state.Row) *Problem {
	report := health.Read(row.Body)
	c := report.Summary()
	if c == nil || !c.Failing() || report.Deleting || report.Controller != nil && object.IsExtension(report.Controller.APIVersion) {
		return nil
	}
	name := strings.TrimPrefix(row.Key.Namespace+"/"+row.Key.Name, "/")
	text := fmt.Sprintf("%s %s is %s", strings.ToLower(report.Kind), name, c.State())
	if detail := c.Detail(); len(detail) > 0 {
		text += ": " + detail
	}
	p := objectProblem(row.Key, "condition", text)
	p.Since = c.Since()
	return &p
}

// customProblems returns the problems of the custom objects and the definitions that list returns.
// It omits the Gateway API kinds, whose conditions have a meaning of their own.
func (dg *Diagnoser) customProblems(list func(kind string) []*state.Row) []Problem {
	rows := slices.Clone(list(object.KindCustomResourceDefinition))
	for _, def := range dg.Store.Definitions().Current().All() {
		if !slices.Contains(builtin.Names(), def.Name) {
			rows = append(rows, list(def.Name)...)
		}
	}
	problems := dg.custom.problems(dg.Cfg.Consensus.Store(), rows)
	for i := range problems {
		p := &problems[i]
		p.Transient = !p.Since.IsZero() && dg.Cfg.Now().Sub(p.Since) < startupGrace
	}
	if more := len(problems) - maxCustomProblems; more > 0 {
		problems = append(problems[:maxCustomProblems], clusterProblem("custom-objects", "", fmt.Sprintf("other custom objects that report a problem: %d", more)))
	}
	return problems
}

// explainCustom explains a custom object by its conditions, its Pods and its warnings.
func (f *facts) explainCustom(obj *object.Custom, row *state.Row) *kind.Explanation {
	name := manifest.QualifiedName(obj.GroupVersionKind().GroupKind()) + "/" + obj.Name
	e := &kind.Explanation{Object: name, Now: f.Cfg.Now()}
	report := health.Read(row.Body)
	switch c := report.Summary(); {
	case report.Deleting:
		e.State = name + " is being deleted"
	case c != nil:
		e.State = name + " is " + c.State()
	case obj.Content["status"] == nil:
		e.State = name + " has no status; if its kind has an operator, check that the operator is running"
	default:
		e.State = name + " has no condition that indicates whether it is ready"
	}
	for _, c := range report.Conditions {
		if c.Failing() {
			e.Add("condition", cmp.Or(c.Since(), e.Now), "The condition "+c.Type+" is "+c.Status+since(e, c.Since()), cmp.Or(c.Detail(), "The operator gives no reason."))
		}
	}
	pods := slices.DeleteFunc(f.Pods(obj), func(p *corev1.Pod) bool { return core.PodReady(p) || p.Status.Phase == corev1.PodSucceeded })
	slices.SortStableFunc(pods, core.WorstFirst)
	for _, p := range pods[:min(len(pods), maxCustomFindings)] {
		e.Add("pod", e.Now, "pod/"+p.Name+" is not ready", core.WhyNotReady(p), `For details, run "skein explain pod/`+p.Name+backend.NamespaceFlag(p.Namespace)+`".`)
	}
	for _, event := range f.warningsAbout(row) {
		e.Add("event", core.LastSeen(event), "Warning "+event.Reason+" at "+e.When(core.LastSeen(event)), kind.OneLine(event.Message))
	}

	e.Sort()
	if len(e.Findings) == 0 {
		e.Add("fine", e.Now, "No problems found.")
	}
	return e
}

func since(e *kind.Explanation, at time.Time) string {
	if at.IsZero() {
		return ""
	}
	return " since " + e.When(at)
}

// warningsAbout returns the newest warnings about an object.
func (f *facts) warningsAbout(subject *state.Row) (events []*corev1.Event) {
	for _, row := range f.Store.EventsAbout(subject.Key.Namespace, subject.UID) {
		if event, err := object.Shared[corev1.Event](row); !f.failed(err) && event.Type == corev1.EventTypeWarning {
			events = append(events, event)
		}
	}
	slices.SortFunc(events, core.CompareEvents)
	return events[max(0, len(events)-maxCustomFindings):]
}
