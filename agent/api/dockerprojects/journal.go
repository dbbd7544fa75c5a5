package dockerprojects

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxRecord limits the Spec of a record, which every node stores.
const maxRecord = 256 << 10

// ListDockerProjects returns the record of a namespace, or all records.
func (h *handler) ListDockerProjects(_ context.Context, req *skeinv1.ListDockerProjectsRequest) (*skeinv1.ListDockerProjectsResponse, error) {
	out := &skeinv1.ListDockerProjectsResponse{}
	for _, row := range h.Cfg.Consensus.Store().List(cluster.KindDockerProject, req.GetNamespace(), "") {
		stored, err := object.Decode[cluster.DockerProject](row)
		if err != nil {
			return nil, err
		}
		record, err := json.Marshal(stored.Project())
		if err != nil {
			return nil, err
		}
		out.Projects = append(out.Projects, record)
	}
	return out, nil
}

// PutDockerProjects stores records, and waits for their nodes.
func (h *handler) PutDockerProjects(ctx context.Context, req *skeinv1.PutDockerProjectsRequest) (*skeinv1.PutDockerProjectsResponse, error) {
	if err := h.requireLeader(); err != nil {
		return nil, err
	}
	projects, err := decodeProjects(req.GetProjects())
	if err != nil {
		return nil, err
	}

	var changes []store.Change
	stored := make([]*cluster.DockerProject, len(projects))
	for i, p := range projects {
		changes = append(changes, store.Change{Key: object.DockerProjectKey(p.Namespace), Edit: func(live object.Object) (object.Object, error) {
			before, _ := live.(*cluster.DockerProject)
			next, err := h.plan(before, p)
			if err != nil {
				return nil, err
			}
			stored[i] = next
			return next, nil
		}})
	}
	if _, err := h.Store.ChangeAll(ctx, h.Writer(ctx), store.Options{}, changes); err != nil {
		return nil, err
	}
	if err := h.awaitNodes(ctx, projects); err != nil {
		return nil, err
	}

	out := &skeinv1.PutDockerProjectsResponse{}
	for _, next := range stored {
		record, err := json.Marshal(next.Project())
		if err != nil {
			return nil, err
		}
		out.Projects = append(out.Projects, record)
	}
	return out, nil
}

func decodeProjects(records [][]byte) (projects []*dockerproject.Project, _ error) {
	for _, record := range records {
		if len(record) > maxRecord {
			return nil, backend.BadRequest("the project has too many containers or volumes to move")
		}

		p := &dockerproject.Project{}
		decoder := json.NewDecoder(bytes.NewReader(record))
		decoder.DisallowUnknownFields() // a newer client would lose part of its journal
		if err := decoder.Decode(p); err != nil {
			return nil, backend.BadRequest("invalid state of a move: %v", err)
		}
		if err := p.Validate(); err != nil {
			return nil, backend.BadRequest("invalid state of a move: %v", err)
		}

		repeats := slices.ContainsFunc(projects, func(other *dockerproject.Project) bool { return other.Namespace == p.Namespace })
		if p.Namespace == "" || repeats {
			return nil, backend.BadRequest("each project of a move needs a namespace of its own")
		}
		p.SkeinRan = p.SkeinRan || p.Phase.Owner() == dockerproject.OwnerSkein
		projects = append(projects, p)
	}
	return projects, nil
}

// plan returns the object that stores p. before may be nil.
func (s *Server) plan(before *cluster.DockerProject, p *dockerproject.Project) (*cluster.DockerProject, error) {
	next := &cluster.DockerProject{ObjectMeta: metav1.ObjectMeta{Namespace: p.Namespace, Name: cluster.DockerProjectName, UID: types.UID(s.Cfg.UID())}}
	owner := dockerproject.OwnerSkein
	if before != nil {
		next = new(*before)
		owner = before.Spec.Phase.Owner()
	}

	if sameSpec(&next.Spec, &p.Spec) {
		return next, nil // the response to an earlier request may have been lost
	}
	if next.Revision != p.Generation {
		return nil, &store.Error{Reason: store.Conflict, Message: "the state of the move of project " + p.Namespace + " has changed", Hint: "run the command again"}
	}
	if err := s.checkEngine(p); err != nil {
		return nil, err
	}
	if err := s.checkHandover(p, owner); err != nil {
		return nil, err
	}

	next.Revision++
	next.Spec = p.Spec
	if !p.Phase.Moving() {
		next.Baseline = nil
	}
	if p.Phase == dockerproject.Returned {
		next.Status = dockerproject.Status{}
	}
	return next, nil
}

// sameSpec compares the encodings, in which an empty list equals none.
func sameSpec(a, b *dockerproject.Spec) bool {
	first, firstErr := json.Marshal(a)
	second, secondErr := json.Marshal(b)
	return firstErr == nil && secondErr == nil && bytes.Equal(first, second)
}

func refuse(reason store.Reason, hint, format string, args ...any) error {
	return &store.Error{Reason: reason, Hint: hint, Message: fmt.Sprintf(format, args...)}
}

// checkEngine refuses a second namespace for one Compose project, whose two owners could differ.
func (s *Server) checkEngine(p *dockerproject.Project) error {
	if _, exists := s.Node(p.Node); !exists {
		return refuse(store.Refused, "", "node %s is not in the cluster", p.Node)
	}

	others, err := object.DockerProjects(s.Cfg.Consensus.Store())
	for _, other := range others {
		if other.Namespace != p.Namespace && other.Node == p.Node && other.Name == p.Name {
			return refuse(store.Refused, "", "the Compose project %s on node %s is linked with namespace %s", p.Name, p.Node, other.Namespace)
		}
	}
	return err
}

// checkHandover refuses a change of the owner for which skein is not ready.
func (s *Server) checkHandover(p *dockerproject.Project, before dockerproject.Owner) error {
	after := p.Phase.Owner()
	if after == before || after == dockerproject.OwnerSkein {
		return nil
	}

	// Its data may be about to be reverted.
	if op := projectop.Of(s.Cfg.Consensus.Store(), p.Namespace); before == dockerproject.OwnerSkein && op.Running() {
		return refuse(store.Busy, op.Hint(), "%s", op.Reason())
	}
	if after != dockerproject.OwnerDocker {
		return nil
	}

	pods, err := s.Pods(p.Namespace, object.NodeIndex(p.Node), nil)
	if i := slices.IndexFunc(pods, hasRunningContainer); i >= 0 {
		return refuse(store.Refused, `"skein get pods -n `+p.Namespace+`" lists its Pods`,
			"project %s cannot belong to Docker, because its Pod %s runs on node %s", p.Namespace, pods[i].Name, p.Node)
	}
	return err
}

func hasRunningContainer(pod *corev1.Pod) bool {
	statuses := slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses)
	return slices.ContainsFunc(statuses, func(s corev1.ContainerStatus) bool { return s.State.Running != nil })
}

// awaitNodes waits until the engines' nodes enforce the stored records. Other nodes need no wait: they
// receive a record before any Pod that is bound after it, and the writer deletes the earlier Pods.
func (s *Server) awaitNodes(ctx context.Context, projects []*dockerproject.Project) error {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()

	requests := map[string]*skeinv1.AwaitDockerProjectsRequest{}
	for _, p := range projects {
		row, exists := s.Cfg.Consensus.Store().Get(object.DockerProjectKey(p.Namespace))
		if !exists {
			return refusal("", "namespace %s was deleted meanwhile", p.Namespace)
		}

		earlier := requests[p.Node]
		requests[p.Node] = &skeinv1.AwaitDockerProjectsRequest{
			Version: max(earlier.GetVersion(), row.Version), Namespaces: append(earlier.GetNamespaces(), p.Namespace),
		}
	}

	for _, name := range slices.Sorted(maps.Keys(requests)) {
		if _, err := s.node(name).AwaitDockerProjects(ctx, requests[name]); err != nil {
			return refusal(`run the command again; "skein status" shows the problems of the node`,
				"node %s has not confirmed the next step of the move: %v", name, err)
		}
	}
	return nil
}

// DeleteDockerProject deletes the record of a namespace, if it has one.
func (h *handler) DeleteDockerProject(ctx context.Context, req *skeinv1.DeleteDockerProjectRequest) (*skeinv1.DeleteDockerProjectResponse, error) {
	if !h.Cfg.Consensus.IsLeader() {
		return nil, backend.ErrNotLeader
	}

	key := object.DockerProjectKey(req.GetNamespace())
	if _, exists := h.Cfg.Consensus.Store().Get(key); !exists {
		return &skeinv1.DeleteDockerProjectResponse{}, nil
	}
	_, err := h.Store.Change(ctx, h.Writer(ctx), store.Options{}, store.Change{Key: key, Delete: &store.DeleteOptions{Direct: true}})
	return &skeinv1.DeleteDockerProjectResponse{}, err
}

// edit changes the fields of a record that the cluster writes.
func (s *Server) edit(ctx context.Context, namespace string, change func(*cluster.DockerProject) error) error {
	edit := func(live object.Object) (object.Object, error) {
		stored, exists := live.(*cluster.DockerProject)
		if !exists {
			return nil, notLinked(namespace)
		}
		return stored, change(stored)
	}
	_, err := s.Store.Change(ctx, store.Cluster("docker-guard"), store.Options{}, store.Change{Key: object.DockerProjectKey(namespace), Edit: edit})
	return err
}

func notLinked(namespace string) error {
	return refuse(store.NotFound, "", "project %s is not linked with a Docker engine", namespace)
}
