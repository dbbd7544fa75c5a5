package projectnetworks

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/project/composenet"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxClients limits the foreign clients in a record. The latest are kept.
const maxClients = 64

// applyReport adds a node's connections to the records of the namespaces that have Pods there.
func (s *Server) applyReport(ctx context.Context, node string, connections []*skeinv1.ForeignConnection) error {
	if !s.Cfg.Consensus.IsLeader() {
		return backend.ErrNotLeader
	}

	runs := map[string]bool{}
	for _, row := range s.Cfg.Consensus.Store().List(object.KindPod, "", object.NodeIndex(node)) {
		runs[row.Key.Namespace] = true
	}

	var errs []error
	for namespace, clients := range s.clientsOf(connections) {
		if runs[namespace] {
			errs = append(errs, s.record(ctx, namespace, clients))
		}
	}
	return errors.Join(errs...)
}

func (s *Server) record(ctx context.Context, namespace string, clients []composenet.ForeignClient) error {
	key := object.ProjectNetworkKey(namespace)
	if _, exists := s.Cfg.Consensus.Store().Get(key); !exists {
		return nil
	}

	edit := func(live object.Object) (object.Object, error) {
		stored, exists := live.(*projectnetwork.ProjectNetwork)
		if !exists {
			return nil, fmt.Errorf("the network of project %s was deleted", namespace)
		}
		merged := merge(clients, stored.Status.ForeignClients)
		stored.Status.ForeignClients = merged[:min(len(merged), maxClients)]
		return stored, nil
	}
	_, err := s.Store.Change(ctx, store.Cluster("project-network"), store.Options{}, store.Change{Key: key, Edit: edit})
	return err
}

// merge returns one entry for each client and port, the newer ones first.
func merge(newer, older []composenet.ForeignClient) []composenet.ForeignClient {
	seen := map[composenet.ForeignClient]bool{}
	return slices.DeleteFunc(slices.Concat(newer, older), func(c composenet.ForeignClient) bool {
		c.Refused = false
		c.LastSeen = time.Time{}
		duplicate := seen[c]
		seen[c] = true
		return duplicate
	})
}

// clientsOf names the clients of connections, by the namespace of the server. It omits those whose Pods
// are gone.
func (s *Server) clientsOf(connections []*skeinv1.ForeignConnection) map[string][]composenet.ForeignClient {
	pods := sync.OnceValue(s.podsByAddress)
	out := map[string][]composenet.ForeignClient{}
	for _, c := range connections {
		client := composenet.ForeignClient{
			Namespace: c.GetClientNamespace(), Name: c.GetClientName(), Service: c.GetService(),
			Port:    composenet.Port{Number: uint16(c.GetPort()), Protocol: c.GetProtocol()},
			Refused: c.GetRefused(), LastSeen: s.Cfg.Now().UTC().Truncate(time.Second),
		}
		if client.Name == "" {
			if pod := pods()[c.GetClientAddress()]; pod != nil {
				client.Namespace = pod.Namespace
				client.Name = object.ClientName(pod)
			}
		}

		if isWellFormed(client) {
			out[c.GetNamespace()] = append(out[c.GetNamespace()], client)
		}
	}
	return out
}

func isWellFormed(c composenet.ForeignClient) bool {
	isName := func(name string) bool { return len(validation.IsDNS1123Subdomain(name)) == 0 }
	hasProtocol := c.Protocol == string(corev1.ProtocolTCP) || c.Protocol == string(corev1.ProtocolUDP)
	return hasProtocol && isName(c.Namespace) && isName(c.Name) && isName(c.Service)
}

// podsByAddress returns the Pod that has had each address last.
func (s *Server) podsByAddress() map[string]*corev1.Pod {
	out := map[string]*corev1.Pod{}
	for _, row := range s.Cfg.Consensus.Store().List(object.KindPod, "", "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			continue // "status" reports it
		}
		if other := out[pod.Status.PodIP]; other == nil || other.CreationTimestamp.Before(&pod.CreationTimestamp) {
			out[pod.Status.PodIP] = pod
		}
	}
	return out
}
