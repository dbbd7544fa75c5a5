package projectnetworks

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"connectrpc.com/connect/v2"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/composenet"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (h *handler) ListForeignClients(ctx context.Context, req *skeinv1.ListForeignClientsRequest) (*skeinv1.ListForeignClientsResponse, error) {
	if !h.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}
	namespace := req.GetNamespace()
	nodes, err := h.nodesOf(namespace)
	if err != nil {
		return nil, err
	}

	connections, failed := askNodes(ctx, h.Server, nodes, func(ctx context.Context, n node) ([]*skeinv1.ForeignConnection, error) {
		resp, err := n.CollectForeignConnections(ctx, &skeinv1.CollectForeignConnectionsRequest{Namespace: namespace})
		return resp.GetConnections(), err
	})
	if len(failed) > 0 {
		name := slices.Min(slices.Collect(maps.Keys(failed)))
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "node %s does not report its connections: %v", name, failed[name])
	}

	var recorded []composenet.ForeignClient
	project, err := object.ProjectNetworkOf(h.Cfg.Consensus.Store(), namespace)
	if err != nil {
		return nil, err
	}
	if project != nil {
		recorded = project.Status.ForeignClients
	}

	unadmitted, err := Unadmitted(h.Cfg.Consensus.Store(), namespace, merge(h.clientsOf(connections)[namespace], recorded))
	out := &skeinv1.ListForeignClientsResponse{}
	for _, c := range unadmitted {
		out.Clients = append(out.Clients, &skeinv1.ForeignClient{
			Namespace: c.Namespace, Name: c.Name, Networks: c.Networks, Service: c.Service, Protocol: c.Protocol, Port: int32(c.Number),
		})
	}
	return out, err
}

// nodesOf returns the nodes that run Pods of a namespace.
func (s *Server) nodesOf(namespace string) ([]string, error) {
	nodes := map[string]bool{}
	for _, row := range s.Cfg.Consensus.Store().List(object.KindPod, namespace, "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		if pod.Status.Phase == corev1.PodRunning && pod.DeletionTimestamp == nil {
			nodes[pod.Spec.NodeName] = true
		}
	}
	return slices.Collect(maps.Keys(nodes)), nil
}

// A Client is a foreign client that still exists.
type Client struct {
	composenet.ForeignClient
	Networks []string
}

// Unadmitted returns those clients of a project that still exist, and that no network, NetworkPolicy or
// Service has admitted since they were recorded. They are sorted by name.
func Unadmitted(s *state.Store, namespace string, clients []composenet.ForeignClient) ([]Client, error) {
	var out []Client
	for _, c := range clients {
		client, clientErr := describePods(s, c.Namespace, c.Name)
		server, serverErr := describePods(s, namespace, c.Service)
		if err := errors.Join(clientErr, serverErr); err != nil {
			return nil, err
		}
		if client == nil || server == nil {
			continue
		}

		admitted, err := admits(s, server, client, c.Port)
		if err != nil {
			return nil, err
		}
		if !admitted {
			out = append(out, Client{c, networksOf(client)})
		}
	}

	slices.SortFunc(out, func(a, b Client) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Service, b.Service), cmp.Compare(a.Number, b.Number))
	})
	return out, nil
}

// describePods returns the metadata of the Pods with an object.ClientName. It is nil if there are none, and
// no workload would create one.
func describePods(s *state.Store, namespace, name string) (*metav1.ObjectMeta, error) {
	for _, kind := range object.Kinds() {
		row, exists := s.Get(state.Key{Kind: kind.Name, Namespace: namespace, Name: name})
		if !exists || kind.PodTemplate == nil {
			continue
		}
		workload, err := object.DecodeAny(row)
		if err != nil {
			return nil, err
		}

		meta := *object.KindOf(workload).PodTemplate(workload).Meta
		meta.Namespace = namespace
		return &meta, nil
	}

	for _, row := range s.List(object.KindPod, namespace, "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		if object.ClientName(pod) == name {
			return &pod.ObjectMeta, nil
		}
	}
	return nil, nil
}

func networksOf(pod *metav1.ObjectMeta) []string {
	if !release.InProject(pod.Namespace, pod.Labels) {
		return nil
	}
	return podspec.SplitList(pod.Annotations[podspec.AnnotationNetworks])
}
