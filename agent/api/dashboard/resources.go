package dashboard

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/health"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	resourcePageSize = 200
	// conversionTimeout limits how long a page waits for objects that a webhook has to convert.
	conversionTimeout = 3 * time.Second
)

// A customKind is a custom kind with the number of its objects that the caller may list.
type customKind struct {
	Definition, Kind, Group string
	Objects                 int
	Link                    string
}

// hasCustomObjects reports whether the caller may list any custom object.
func (s *server) hasCustomObjects(ctx context.Context) bool {
	for _, def := range s.Backend.Store.Definitions().Current().All() {
		if s.countCustom(ctx, def.Name, "") > 0 {
			return true
		}
	}
	return false
}

// countCustom returns the number of objects that a list of a custom kind shows to the caller.
func (s *server) countCustom(ctx context.Context, definition, namespace string) (n int) {
	for _, row := range s.rows(ctx, definition, namespace) {
		if !object.IsBuiltin(row) {
			n++
		}
	}
	return n
}

type resourcesDetails struct {
	Kinds []customKind // the kinds that have objects; empty if one kind is selected

	Selected *customKind
	Filter   string
	Columns  []string // the columns after the name
	Rows     []resourceRow
	Matches  int
}

type resourceRow struct {
	Name, Namespace, Link string
	Cells                 []resourceCell
}

type resourceCell struct {
	Column, Text string
	At           time.Time // set if the cell is an age
}

// resourcesPage lists the custom kinds, or the objects of one of them.
func (s *server) resourcesPage(ctx context.Context, v *view) (any, error) {
	if word := v.query.Get("kind"); word != "" {
		return s.resourceTable(ctx, v, word)
	}
	v.Title = "Custom resources"
	d := &resourcesDetails{}
	for _, def := range s.Backend.Store.Definitions().Current().All() {
		namespace := v.Namespace
		if !def.Namespaced {
			namespace = ""
		}
		if n := s.countCustom(ctx, def.Name, namespace); n > 0 {
			d.Kinds = append(d.Kinds, customKind{Kind: def.Names.Kind, Group: def.Group, Objects: n, Link: link("resources", "kind", def.Name, "ns", v.Namespace)})
		}
	}
	slices.SortFunc(d.Kinds, func(a, b customKind) int { return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Kind, b.Kind)) })
	return d, nil
}

func (s *server) resourceTable(ctx context.Context, v *view, word string) (*resourcesDetails, error) {
	def, _, err := s.Backend.LookupCustom(word)
	if err != nil {
		return nil, err
	}
	v.Title = def.Names.Kind
	d := &resourcesDetails{Selected: &customKind{Definition: def.Name, Kind: def.Names.Kind, Group: def.Group}, Filter: v.query.Get("q")}
	scopes := []string{""}
	if def.Namespaced {
		scopes = s.scopes(ctx, v, def.Name)
	}
	ctx, cancel := context.WithTimeout(ctx, conversionTimeout)
	defer cancel()
	for _, ns := range scopes {
		if len(scopes) > 1 && !s.mayList(ctx, def.Name, ns) {
			continue
		}
		resp, err := s.cluster.Get(ctx, &skeinv1.GetRequest{Kind: def.Name, Namespace: ns, AllNamespaces: ns == ""})
		if err != nil {
			return nil, err
		}
		d.add(resp.GetTable())
	}
	return d, nil
}

func (d *resourcesDetails) add(t *skeinv1.Table) {
	first := slices.Index(t.GetColumns(), "NAME") + 1
	d.Columns = t.GetColumns()[first:]
	for _, row := range t.GetRows() {
		if !strings.Contains(strings.ToLower(strings.Join(row.GetCells(), " ")), strings.ToLower(d.Filter)) {
			continue
		}

		d.Matches++
		if d.Matches > resourcePageSize {
			continue
		}
		namespace, name, _ := strings.Cut(row.GetKey(), "/")
		r := resourceRow{Name: name, Namespace: namespace, Link: objectLink(d.Selected.Definition, namespace, name)}
		for i, text := range row.GetCells()[first:] {
			at, _ := time.Parse(time.RFC3339, text)
			r.Cells = append(r.Cells, resourceCell{Column: d.Columns[i], Text: text, At: at})
		}
		d.Rows = append(d.Rows, r)
	}
}

type resourceDetails struct {
	state.Key
	KindName, KindLink string
	State              string // empty if the conditions do not indicate it
	Tone               tone
	Command            string
	Explanation        *explanation
	Pods               *podTable // nil if the object has none
	Events             *eventList
	YAML               string
	Failure            *failure // why YAML is missing
}

// resourcePage shows one custom object.
func (s *server) resourcePage(ctx context.Context, v *view) (any, error) {
	def, _, err := s.Backend.LookupCustom(v.query.Get("kind"))
	if err != nil {
		return nil, err
	}
	key := state.Key{Kind: def.Name, Name: v.query.Get("name")}
	if def.Namespaced {
		key.Namespace = backend.NamespaceOrDefault(v.Namespace)
	}
	if err := s.Backend.Authorize(ctx, authz.OnKey("get", key)); err != nil {
		return nil, err
	}
	row, ok := s.store().Get(key)
	if !ok {
		return nil, backend.NoSuchObject(refOf(key))
	}
	v.Title = key.Name
	v.Namespace = key.Namespace
	d := &resourceDetails{
		Key: key, KindName: def.Names.Kind, KindLink: link("resources", "kind", def.Name, "ns", key.Namespace), Tone: good,
		Command: "skein edit " + def.Name + "/" + key.Name + backend.NamespaceFlag(key.Namespace), Explanation: s.explanation(ctx, v, key),
	}
	if c := health.Read(row.Body).Summary(); c != nil {
		d.State = c.State()
		if c.Failing() {
			d.Tone = bad
		}
	}
	if s.mayList(ctx, object.KindPod, key.Namespace) {
		pods, err := s.Backend.PodsOwnedBy(key.Namespace, row.UID)
		if err != nil {
			return nil, err
		}
		if len(pods) > 0 {
			d.Pods = s.podTable(pods, s.podUsage(ctx, v), v.query.Get("q"))
			d.Pods.NodeLinks = s.Backend.Allowed(ctx, authz.Action("get", "", "nodes"))
		}
	}
	d.Events = s.events(ctx, v, eventQuery{limit: overviewEvents, about: func(o string) bool { return strings.EqualFold(o, def.Names.Kind+"/"+key.Name) }})
	ctx, cancel := context.WithTimeout(ctx, conversionTimeout)
	defer cancel()
	resp, err := s.cluster.Get(ctx, &skeinv1.GetRequest{Kind: def.Name, Namespace: key.Namespace, Name: key.Name, Format: skeinv1.Format_FORMAT_YAML})
	d.YAML = string(resp.GetDocument())
	d.Failure = s.failure(ctx, err)
	return d, nil
}
