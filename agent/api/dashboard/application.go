package dashboard

import (
	"cmp"
	"context"
	"encoding/json"
	"net/url"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

type applicationDetails struct {
	*application
	Owner   *application // only the key is set; nil if no workload controls this one
	Project string       // the URL of its project, if it has one
	Tab     string
	Tabs    []tab
	Actions []action

	// The summary tab.
	Rollout   string
	Revisions []revision

	Explanation *explanation
	Pods        *podTable
	Notices     []string
	Charts      *charts
	Volumes     *volumeList
	Events      *eventList

	// The logs and shell tabs.
	LogsURL    string
	Containers []string
	Running    []string    // names of the running Pods
	Started    []types.UID // a further Pod resumes a log that has ended
}

type tab struct{ Name, Label, Link string }

type revision struct {
	Number, Images, Cause, State string
	Applied                      time.Time
}

// applicationKey returns the application that a query names.
func applicationKey(query url.Values) (state.Key, error) {
	k, _ := object.Lookup(query.Get("kind"))
	if !slices.Contains(applicationKinds, k.Name) {
		return state.Key{}, backend.BadRequest("%q is not a kind of application", query.Get("kind"))
	}
	return state.Key{Kind: k.Name, Namespace: backend.NamespaceOrDefault(query.Get("ns")), Name: query.Get("name")}, nil
}

func (s *server) applicationPage(ctx context.Context, v *view) (any, error) {
	key, err := applicationKey(v.query)
	if err != nil {
		return nil, err
	}
	obj, err := s.get(ctx, key)
	if err != nil {
		return nil, err
	}
	described, err := s.describeApplications(ctx, key.Namespace, []object.Object{obj})
	if err != nil {
		return nil, err
	}
	v.Title = key.Name
	v.Namespace = key.Namespace
	d := &applicationDetails{application: described[0], Tab: "summary"}
	if owner, ok := controllerOf(obj); ok {
		d.Owner = &application{Key: owner}
	}
	if s.inProject(ctx, d.application) {
		d.Project = projectLink(key.Namespace)
	}
	d.Actions, err = s.applicationActions(ctx, d.application)
	if err != nil {
		return nil, err
	}
	d.Tabs = s.tabs(ctx, d.application)
	if requested := v.query.Get("tab"); slices.ContainsFunc(d.Tabs, func(t tab) bool { return t.Name == requested }) {
		d.Tab = requested
	}
	report := s.podUsage(ctx, v)
	d.Usage = report.sum(d.pods...)
	d.Notices = report.Notices()
	if d.Tab == "summary" {
		d.Pods = s.podTable(d.pods, report, v.query.Get("q"))
		d.Pods.NodeLinks = s.Backend.Allowed(ctx, authz.Action("get", "", "nodes"))

		s.addSummary(ctx, v, d)
		return d, nil
	}
	d.LogsURL = link("logs", "ns", key.Namespace, "kind", key.Kind, "name", key.Name)
	d.Containers = d.containers
	for _, pod := range d.pods {
		if pod.Status.Phase != corev1.PodPending {
			d.Started = append(d.Started, pod.UID)
		}
		if pod.Status.Phase == corev1.PodRunning && pod.DeletionTimestamp == nil {
			d.Running = append(d.Running, pod.Name)
		}
	}
	return d, nil
}

// tabs returns the tabs that the caller may use.
func (s *server) tabs(ctx context.Context, a *application) []tab {
	tabs := []tab{{"summary", "Summary", a.Link()}}
	pod := ""
	if a.Kind == object.KindPod {
		pod = a.Name
	}
	if s.Backend.Allowed(ctx, authz.Action("get", "", "pods/log").In(a.Namespace, pod)) {
		tabs = append(tabs, tab{"logs", "Logs", a.Link() + "&tab=logs"})
	}
	if s.Backend.Allowed(ctx, authz.Action("create", "", "pods/exec").In(a.Namespace, pod)) {
		tabs = append(tabs, tab{"shell", "Shell", a.Link() + "&tab=shell"})
	}
	return tabs
}

func (s *server) addSummary(ctx context.Context, v *view, d *applicationDetails) {
	d.Explanation = s.explanation(ctx, v, d.Key)
	d.Charts = s.charts(ctx, v, d.Key)
	d.Volumes = s.applicationVolumes(ctx, v, d.application)
	d.Events = s.events(ctx, v, eventQuery{limit: overviewEvents, about: d.concerns})
	if !hasRevisions(d.Kind) {
		return
	}
	// The caller may get the workload, so these calls only fail if it has just been deleted.
	if status, err := s.rollouts.RolloutStatus(ctx, &skeinv1.RolloutStatusRequest{Object: refOf(d.Key)}); err == nil {
		d.Rollout = status.GetText()
	}
	if history, err := s.rollouts.RolloutHistory(ctx, &skeinv1.RolloutHistoryRequest{Object: refOf(d.Key)}); err == nil {
		t := history.GetTable()
		for _, row := range t.GetRows() {
			d.Revisions = append(d.Revisions, revision{
				Number: cell(t, row, "REVISION"), Images: cell(t, row, "IMAGES"), State: cell(t, row, "STATE"),
				Cause: strings.TrimPrefix(cell(t, row, "CHANGE-CAUSE"), kind.OrNone("")), Applied: timeCell(t, row, kind.ColumnAge),
			})
		}
	}
	if d.Tone == busy && d.hash != "" {
		for i, pod := range d.pods {
			hash := pod.Labels[core.LabelTemplateHash]
			d.Pods.All[i].Outdated = hash != "" && hash != d.hash
		}
	}
}

func hasRevisions(kindName string) bool {
	return object.KindsByName[kindName].Pods.RollOut == kind.Yes
}

// concerns reports whether an event's object, such as "pod/web-1", is a or one of its Pods.
func (a *application) concerns(eventObject string) bool {
	kindName, name, _ := strings.Cut(eventObject, "/")
	if strings.EqualFold(kindName, a.Kind) && name == a.Name {
		return true
	}
	return kindName == "pod" && slices.ContainsFunc(a.pods, func(pod *corev1.Pod) bool { return pod.Name == name })
}

// An explanation is the result of "skein explain".
type explanation struct {
	kind.Explanation
	Failure *failure `json:"-"`
}

// explanation returns the explanation of an object, or nil if it is not known yet.
func (s *server) explanation(ctx context.Context, v *view, key state.Key) *explanation {
	return cached(v, "explanation", refreshInterval, func() *explanation {
		out := &explanation{}
		resp, err := s.explain.Explain(ctx, &skeinv1.ExplainRequest{Object: refOf(key), Json: true})
		out.Failure = s.failure(ctx, cmp.Or(err, json.Unmarshal(resp.GetJson(), &out.Explanation)))
		return out
	})
}
