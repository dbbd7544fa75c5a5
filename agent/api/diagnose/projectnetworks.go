package diagnose

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/projectnetworks"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/agent/observe/updatestatus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/composenet"
)

// refusalMemory is how long a refused connection between projects is mentioned.
const refusalMemory = 24 * time.Hour

// addProjectNetworks reports the projects that are not isolated, and the connections that isolation has
// refused, among the namespaces that o covers.
func (dg *Diagnoser) addProjectNetworks(o *Overview) error {
	var open []string
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindProjectNetwork, "", "") {
		namespace := row.Key.Namespace
		covered := len(o.Namespaces) == 0 || slices.Contains(o.Namespaces, namespace)
		if !covered || len(dg.Cfg.Consensus.Store().List(object.KindPod, namespace, "")) == 0 {
			continue
		}

		p, err := object.Shared[projectnetwork.ProjectNetwork](row)
		if err != nil {
			return err
		}
		if !p.Spec.Isolated {
			open = append(open, namespace)
		}
		dg.addLostOrigin(o, p)

		refused, err := dg.refusedClients(p)
		if err != nil {
			return err
		}
		if len(refused) > 0 {
			o.Notes = append(o.Notes, fmt.Sprintf(`%s; "skein explain deploy/%s -n %s" has the details`, describeRefusal(namespace, refused[0]), refused[0].Service, namespace))
		}
	}

	if len(open) > 0 {
		o.add(clusterProblem("isolation", "", describeOpenProjects(open)))
	}
	return nil
}

func describeOpenProjects(names []string) string {
	const maxNames = 5
	if len(names) == 1 {
		return "project " + names[0] + ` accepts connections from all other projects; run "skein apply" in its directory to isolate it`
	}

	list := strings.Join(names[:min(len(names), maxNames)], ", ")
	if len(names) > maxNames {
		list += fmt.Sprintf(" and %d more", len(names)-maxNames)
	}
	return "the projects " + list + ` accept connections from all other projects; run "skein apply" in each one's directory to isolate it`
}

// addLostOrigin reports ports that are closed everywhere, because the only node that may open them is gone.
func (dg *Diagnoser) addLostOrigin(o *Overview, p *projectnetwork.ProjectNetwork) {
	origin := p.Spec.Origin
	if origin == nil || len(origin.RestrictedPorts) == 0 {
		return
	}
	if _, exists := dg.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNode, Name: origin.Node}); exists {
		return
	}

	text := fmt.Sprintf(`port %d of project %s is closed, because the firewall of node %s restricted it, and that node has left; `+
		`restrict it on another node, and name that in spec.origin.node with "skein edit projectnetwork/project -n %[2]s"`,
		origin.RestrictedPorts[0].Number, p.Namespace, origin.Node)
	o.add(Problem{ID: p.Namespace + "/network:origin", Namespace: p.Namespace, Summary: text, topic: "origin"})
}

// refusedClients returns the clients that a project has recently refused, and still would.
func (dg *Diagnoser) refusedClients(p *projectnetwork.ProjectNetwork) ([]projectnetworks.Client, error) {
	recent := slices.DeleteFunc(slices.Clone(p.Status.ForeignClients), func(c composenet.ForeignClient) bool {
		return !c.Refused || dg.Cfg.Now().Sub(c.LastSeen) > refusalMemory
	})
	return projectnetworks.Unadmitted(dg.Cfg.Consensus.Store(), p.Namespace, recent)
}

func describeRefusal(namespace string, c projectnetworks.Client) string {
	return fmt.Sprintf("project %s refused a connection from %s in namespace %s to port %d/%s of %s",
		namespace, c.Name, c.Namespace, c.Number, strings.ToLower(c.Protocol), c.Service)
}

// explainRefusals adds the refused connections of which an object is the client or the server.
func (dg *Diagnoser) explainRefusals(e *kind.Explanation, obj object.Object) {
	name := obj.GetName()
	switch obj := obj.(type) {
	case *corev1.Pod:
		name = object.ClientName(obj)
	case *corev1.Service:
	default:
		if object.KindOf(obj).PodTemplate == nil {
			return
		}
	}

	for _, row := range dg.Cfg.Consensus.Store().List(object.KindProjectNetwork, "", "") {
		p, err := object.Shared[projectnetwork.ProjectNetwork](row)
		if err != nil {
			continue // "status" reports the errors
		}

		refused, _ := dg.refusedClients(p)
		for _, c := range refused {
			isServer := p.Namespace == obj.GetNamespace() && c.Service == name
			isClient := c.Namespace == obj.GetNamespace() && c.Name == name
			if isServer || isClient {
				e.Findings = append(e.Findings, refusalFinding(p.Namespace, c))
			}
		}
	}
}

func refusalFinding(namespace string, c projectnetworks.Client) kind.Finding {
	remedy := fmt.Sprintf(`to admit it, add a NetworkPolicy with the annotation %s: "true" to namespace %s`, composenet.AnnotationAddsToProject, namespace)
	if len(c.Networks) > 0 {
		remedy = "to admit it, put both services on one network, as in Docker"
	}
	return kind.Finding{About: "network", At: c.LastSeen, Title: "A connection was refused", Lines: []string{describeRefusal(namespace, c), remedy}}
}

// addDegradedPorts reports what the nodes say about their published ports.
func (dg *Diagnoser) addDegradedPorts(o *Overview) error {
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindNode, "", "") {
		node, err := object.Shared[corev1.Node](row)
		if err != nil {
			return err
		}
		c := core.NodeCondition(node, core.NodePortsDegraded)
		if c.Status != corev1.ConditionTrue || core.NodeCondition(node, corev1.NodeReady).Status == corev1.ConditionUnknown {
			continue
		}

		text := updatestatus.Printable("on node " + node.Name + ", " + strings.ReplaceAll(c.Message, "\n", "; "))
		if c.Reason == core.ReasonNoIPv6 {
			o.Notes = append(o.Notes, text)
		} else {
			o.add(clusterProblem("ports-"+node.Name, "", text))
		}
	}
	return nil
}
