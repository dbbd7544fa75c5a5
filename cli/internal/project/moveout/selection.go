package moveout

import (
	"context"
	"fmt"
	"maps"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/dockerjournal"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/proxies"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/discovery"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An inventory lists the Compose projects of the cluster, by namespace.
type inventory struct {
	exists   map[string]bool
	records  map[string]*dockerproject.Project
	networks map[string][]string // none for a preview, whose networks are its own
	visible  map[string][]string // the projects that the discovery socket of each one lists
}

func (c *command) selectProjects(ctx context.Context) ([][]string, error) {
	inv, err := c.readInventory(ctx)
	if err != nil {
		return nil, err
	}

	groups, returned := inv.groups(c.Project, c.Node)
	switch {
	case len(groups) > 0:
		return groups, nil
	case len(returned) > 0:
		for _, namespace := range returned {
			fmt.Fprintln(c.Session.Text(), textutil.Sanitize("Docker already has project "+namespace))
		}
		return nil, nil
	case c.Project != "":
		return nil, clierr.Failed(`run "skein get namespaces" to list the projects`, "the cluster has no Compose project %s", c.Project)
	}
	return nil, clierr.Usage("run the command in a project's directory, or select the project with -p", "no project came from Docker on this node")
}

func (c *command) readInventory(ctx context.Context) (*inventory, error) {
	inv := &inventory{exists: map[string]bool{}, records: map[string]*dockerproject.Project{}, networks: map[string][]string{}, visible: map[string][]string{}}
	records, err := dockerjournal.List(ctx, c.cluster)
	if err != nil {
		return nil, err
	}
	for _, record := range records {
		inv.records[record.Namespace] = record
		inv.exists[record.Namespace] = true
	}

	namespaces, err := live.ListObjects[struct{ Metadata metav1.ObjectMeta }](ctx, c.cluster, &skeinv1.GetRequest{Kind: "namespaces"})
	if err != nil {
		return nil, err
	}
	isPreview := map[string]bool{}
	for _, n := range namespaces {
		inv.exists[n.Metadata.Name] = inv.exists[n.Metadata.Name] || n.Metadata.Annotations[compose.FileAnnotation] != ""
		isPreview[n.Metadata.Name] = n.Metadata.Annotations[live.CopyOfAnnotation] != ""
		inv.visible[n.Metadata.Name] = discovery.Visible(n.Metadata.Name, n.Metadata.Annotations)
	}

	routes := map[string]bool{}
	for _, kind := range []string{"deployments", "daemonsets"} {
		list, err := live.ListObjects[workload](ctx, c.cluster, &skeinv1.GetRequest{Kind: kind, AllNamespaces: true, LabelSelector: compose.PartOf})
		if err != nil {
			return nil, err
		}
		for _, w := range list {
			if namespace := w.Metadata.Namespace; inv.exists[namespace] && !isPreview[namespace] {
				inv.networks[namespace] = append(inv.networks[namespace], compose.NetworkLabels(w.Spec.Template.Labels)...)
				routes[namespace] = routes[namespace] || proxies.MayRoute(w.Metadata.Annotations)
			}
		}
	}

	// A dashboard lists all projects, and must not tie them together.
	maps.DeleteFunc(inv.visible, func(namespace string, _ []string) bool { return !routes[namespace] })
	return inv, nil
}

// groups returns the projects that move together, and those that Docker already has. An empty project
// selects all that have a record on the node.
func (inv *inventory) groups(project, node string) (groups [][]string, returned []string) {
	var selected []string
	for _, namespace := range slices.Sorted(maps.Keys(inv.exists)) {
		record := inv.records[namespace]
		fromHere := project == "" && record != nil && record.Node == node
		if inv.exists[namespace] && (fromHere || namespace == project) {
			selected = append(selected, namespace)
		}
	}

	for _, namespace := range selected {
		switch record := inv.records[namespace]; {
		case slices.Contains(slices.Concat(groups...), namespace):
		case record != nil && record.Phase == dockerproject.Returned:
			returned = append(returned, namespace)
		case hasBegun(record):
			groups = append(groups, inv.movingWith(record))
		default:
			groups = append(groups, inv.connectedTo(namespace))
		}
	}
	return groups, returned
}

// movingWith returns the projects of an unfinished move.
func (inv *inventory) movingWith(record *dockerproject.Project) []string {
	members := slices.Compact(slices.Sorted(slices.Values(append([]string{record.Namespace}, record.Group...))))
	return slices.DeleteFunc(members, func(namespace string) bool {
		other := inv.records[namespace]
		return other == nil || other.Phase != record.Phase
	})
}

// areConnected reports whether two running projects share a network, or one is the other's proxy. A proxy or a
// service on the host's network needs no shared one. Projects that share a volume need not run.
func (inv *inventory) areConnected(a, b string) bool {
	if sharedVolume(inv.records[a], inv.records[b]) != "" {
		return true
	}

	_, firstRuns := inv.networks[a]
	_, secondRuns := inv.networks[b]
	if !firstRuns || !secondRuns {
		return false
	}
	sharesNetwork := slices.ContainsFunc(inv.networks[a], func(n string) bool { return slices.Contains(inv.networks[b], n) })
	return sharesNetwork || slices.Contains(inv.visible[a], b) || slices.Contains(inv.visible[b], a)
}

// connectedTo returns a project, and those in skein that are connected with it, directly or not.
func (inv *inventory) connectedTo(first string) []string {
	members := []string{first}
	for i := 0; i < len(members); i++ {
		for other := range inv.exists {
			record := inv.records[other]
			isSkeins := record == nil || record.Phase == dockerproject.Moved || record.Phase == dockerproject.OutPreparing
			if isSkeins && inv.areConnected(members[i], other) && !slices.Contains(members, other) {
				members = append(members, other)
			}
		}
	}
	slices.Sort(members)
	return members
}
