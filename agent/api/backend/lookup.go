package backend

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const DefaultNamespace = "default"

func NamespaceOrDefault(ns string) string {
	if ns == "" {
		return DefaultNamespace
	}
	return ns
}

// LookupKind returns the kind for a name that a user typed.
func LookupKind(name string) (object.Kind, error) {
	if kind, ok := object.Lookup(name); ok {
		return kind, nil
	}
	if reason, hint, ok := object.Unsupported(name); ok {
		return object.Kind{}, Errorf(connect.CodeInvalidArgument, ExitUsage, hint, "%s", reason)
	}
	if strings.EqualFold(name, "all") {
		return object.Kind{}, Errorf(connect.CodeInvalidArgument, ExitUsage, `list the kinds you need, as in "skein get deploy,pods,svc"`, "unknown kind %q", name)
	}
	if near := object.Nearest(name); near != "" {
		return object.Kind{}, Errorf(connect.CodeInvalidArgument, ExitUsage, "did you mean "+near+"?", "unknown kind %q", name)
	}
	var known []string
	for _, k := range object.Kinds() {
		known = append(known, k.Plural)
	}
	return object.Kind{}, Errorf(connect.CodeInvalidArgument, ExitUsage, "supported kinds: "+strings.Join(known, ", "), "unknown kind %q", name)
}

// Resolve fills in the defaults of a reference and converts its kind to the printed form.
func (s *Server) Resolve(ref *skeinv1.ObjectRef) (*skeinv1.ObjectRef, object.Kind, error) {
	kind, err := s.LookupAnyKind(ref.GetKind())
	if err != nil {
		return nil, kind, err
	}
	out := &skeinv1.ObjectRef{Kind: kind.Singular, Name: ObjectName(kind, ref.GetName())}
	if kind.Namespaced {
		out.Namespace = NamespaceOrDefault(ref.GetNamespace())
	}
	return out, kind, nil
}

// ObjectName returns the stored name for a name that a user typed. An Image can also be named by
// its reference.
func ObjectName(kind object.Kind, name string) string {
	if kind.Name == object.KindImage && strings.ContainsAny(name, "/:") {
		return object.ImageName(name)
	}
	return name
}

// Row returns the row of the referenced object.
func (s *Server) Row(ref *skeinv1.ObjectRef) (*state.Row, object.Kind, error) {
	full, kind, err := s.Resolve(ref)
	if err == nil {
		err = s.CheckReplicaKind(kind)
	}
	if err != nil {
		return nil, kind, err
	}
	row, err := s.Store.Read(kind, full.GetNamespace(), full.GetName(), ref.GetName())
	if err != nil && s.FromReplica {
		err = s.NotFoundNear(kind, full.GetNamespace(), ref.GetName())
	}
	return row, kind, err
}

// NotFoundNear returns a not-found error that suggests a similar name.
func (s *Server) NotFoundNear(kind object.Kind, namespace, name string) error {
	if s.FromReplica && kind.Name == object.KindPod {
		return Errorf(connect.CodeUnavailable, ExitNoLeader, hintNoLeader,
			"pod %q is not on node %s, and Pods on other nodes cannot be looked up because no voter is reachable", name, s.Cfg.Name)
	}
	return s.Store.Missing(kind, namespace, name)
}

func (s *Server) Node(name string) (*corev1.Node, bool) {
	node, ok := s.SharedNode(name)
	return node.DeepCopy(), ok
}

// SharedNode is like Node, but the caller must not modify the result.
func (s *Server) SharedNode(name string) (*corev1.Node, bool) {
	row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNode, Name: name})
	if !ok {
		return nil, false
	}
	node, err := object.Shared[corev1.Node](row)
	return node, err == nil
}

// SelectPod returns the referenced Pod. For a workload or Service it prefers the first Pod that is
// ready and not terminating.
func (s *Server) SelectPod(ref *skeinv1.ObjectRef) (*corev1.Pod, error) {
	pods, err := s.PodsOf(ref)
	if err != nil {
		return nil, err
	}
	if len(pods) == 0 {
		return nil, Errorf(connect.CodeNotFound, ExitFailed, "", "%s %q has no Pods", ref.GetKind(), ref.GetName())
	}
	return slices.MaxFunc(pods, func(a, b *corev1.Pod) int { return fitness(a) - fitness(b) }), nil
}

// fitness ranks a Pod as the target of a call. Ready Pods rank highest. Terminating Pods rank
// lowest, because they may disappear at any moment.
func fitness(p *corev1.Pod) int {
	switch {
	case p.DeletionTimestamp != nil:
		return 0
	case !core.PodReady(p):
		return 1
	}
	return 2
}

// PodsOf returns the Pods of the referenced Pod, workload or Service.
func (s *Server) PodsOf(ref *skeinv1.ObjectRef) ([]*corev1.Pod, error) {
	if ref.GetKind() == "" {
		ref = &skeinv1.ObjectRef{Kind: "pod", Namespace: ref.GetNamespace(), Name: ref.GetName()}
	}
	row, kind, err := s.Row(ref)
	if err != nil {
		return nil, err
	}
	switch kind.Name {
	case object.KindPod:
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		return []*corev1.Pod{pod}, nil
	case object.KindService:
		svc, err := object.Decode[corev1.Service](row)
		if err != nil {
			return nil, err
		}
		return s.PodsOfService(svc)
	}
	if kind.PodTemplate != nil || object.IsCustom(kind.Name) {
		return s.PodsOwnedBy(row.Key.Namespace, row.UID)
	}
	return nil, BadRequest("a %s has no Pods", kind.Singular)
}

// PodsOwnedBy returns the Pods that an object owns directly or indirectly, including terminating
// ones.
func (s *Server) PodsOwnedBy(namespace, uid string) ([]*corev1.Pod, error) {
	return s.podsOwnedBy(namespace, uid, map[string]bool{})
}

// podsOwnedBy skips the owners in seen, because clients can create a cycle of owners.
func (s *Server) podsOwnedBy(namespace, uid string, seen map[string]bool) ([]*corev1.Pod, error) {
	if seen[uid] {
		return nil, nil
	}
	seen[uid] = true
	var out []*corev1.Pod
	for _, kind := range object.Kinds() {
		if kind.PodTemplate == nil || kind.Name == object.KindPod {
			continue
		}
		for _, row := range s.Cfg.Consensus.Store().List(kind.Name, namespace, object.OwnerIndex(uid)) {
			pods, err := s.podsOwnedBy(namespace, row.UID, seen)
			if err != nil {
				return nil, err
			}
			out = append(out, pods...)
		}
	}
	pods, err := s.Pods(namespace, object.OwnerIndex(uid), nil)
	return append(out, pods...), err
}

func (s *Server) Pods(ns, index string, match func(map[string]string) bool) ([]*corev1.Pod, error) {
	var out []*corev1.Pod
	for _, row := range s.Cfg.Consensus.Store().List(object.KindPod, ns, index) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		if match == nil || match(pod.Labels) {
			out = append(out, pod)
		}
	}
	return out, nil
}

func CheckContainer(pod *corev1.Pod, name string) error {
	names := podspec.ContainerNames(&pod.Spec)
	if name == "" || slices.Contains(names, name) {
		return nil
	}
	return Errorf(connect.CodeInvalidArgument, ExitUsage, "", "pod %q has no container %q; its containers are: %s", pod.Name, name, strings.Join(names, " "))
}

// PutIfChanged returns the operation that overwrites row with obj, or nil if nothing would change.
func PutIfChanged(obj object.Object, row *state.Row) (*logv1.Op, error) {
	op, err := object.Put(obj, row.Version)
	if err != nil {
		return nil, err
	}
	if string(op.GetPut().GetBody()) == string(row.Body) {
		return nil, nil
	}
	return op, nil
}

// Plural formats a count with its noun: "1 Pod", "2 Pods".
func Plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// PodsOfService returns the Pods that a Service selects, ready or not.
func (s *Server) PodsOfService(svc *corev1.Service) ([]*corev1.Pod, error) {
	if len(svc.Spec.Selector) == 0 || svc.Spec.Type == corev1.ServiceTypeExternalName {
		return nil, Errorf(connect.CodeFailedPrecondition, ExitFailed, "", "service %q selects no Pods", svc.Name)
	}
	key := slices.Min(slices.Collect(maps.Keys(svc.Spec.Selector)))
	return s.Pods(svc.Namespace, object.LabelIndex(key, svc.Spec.Selector[key]), func(labels map[string]string) bool {
		return networking.Selects(svc, labels)
	})
}

// ConflictRetries is the number of times that a read-modify-write is retried after a conflict.
const ConflictRetries = 10
